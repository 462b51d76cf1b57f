-- No index is unique, so a second charge would be visible.
CREATE TABLE IF NOT EXISTS ledger (kind text NOT NULL, order_id text NOT NULL, card text NOT NULL, cents bigint NOT NULL);
CREATE INDEX IF NOT EXISTS ledger_order ON ledger (order_id);
