SELECT 'account', COUNT(*), SUM(CRC32(CONCAT_WS('|', id, iban, owner, balance))) FROM bank.account;
SELECT 'entry', COUNT(*), SUM(CRC32(CONCAT_WS('|', id, account_id, amount, HEX(note)))) FROM bank.entry;
SELECT 'ledger', COUNT(*), SUM(CRC32(CONCAT_WS('|', booked_on, total))) FROM bank.ledger;
SELECT 'branch', COUNT(*), SUM(CRC32(CONCAT_WS('|', region, staff))) FROM bank.branch;
SELECT 'currency', COUNT(*), SUM(CRC32(CONCAT_WS('|', code, digits))) FROM bank.currency;
SELECT 'settings', COUNT(*), SUM(CRC32(CONCAT_WS('|', name, value))) FROM bank.settings;
SELECT 'rich', COUNT(*), SUM(CRC32(CONCAT_WS('|', id, balance))) FROM bank.rich;
SELECT 'by_iban', COUNT(*), SUM(id) FROM bank.account WHERE iban = 'XX00000017';
