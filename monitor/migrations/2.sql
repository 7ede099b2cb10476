-- The accounts of single sign-on, whose `password_hash` is empty. `subject` is a hash of the issuer
-- and its ID of the user. `group_names` is a JSON array from the latest login.
CREATE TABLE IF NOT EXISTS monitor_identities (
    account_name VARCHAR(64) NOT NULL PRIMARY KEY,
    subject VARCHAR(64) NOT NULL UNIQUE,
    group_names $TEXT NOT NULL
) $OPTIONS;

-- The clusters that have been considered for default alert rules.
CREATE TABLE IF NOT EXISTS monitor_clusters (
    name VARCHAR(64) NOT NULL PRIMARY KEY
) $OPTIONS;
