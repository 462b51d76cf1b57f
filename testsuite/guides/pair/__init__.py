"""The machines, the shop, the workers and the operator of test_pair.py."""
