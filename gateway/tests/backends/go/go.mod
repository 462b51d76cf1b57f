module backend

go 1.27.0
