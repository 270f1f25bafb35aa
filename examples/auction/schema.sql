-- The application's tables. Run this after Rollcall's migration; it can be repeated.

CREATE TABLE IF NOT EXISTS users (name text PRIMARY KEY, salt text NOT NULL, hash bytea NOT NULL);
CREATE TABLE IF NOT EXISTS sessions (id text PRIMARY KEY, name text NOT NULL REFERENCES users);
CREATE TABLE IF NOT EXISTS lots (
    id integer PRIMARY KEY,
    title text NOT NULL,
    price integer NOT NULL,
    bidder text REFERENCES users,
    version double precision NOT NULL DEFAULT 1
);

-- An update sets a lot's version to the time in ms, or to the old version plus one if that is higher. With a plain
-- counter, a new bid after a database restore would reuse the version of a bid that the restore lost, and so stay
-- hidden.
CREATE OR REPLACE FUNCTION next_version() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.version := greatest(OLD.version + 1, floor(extract(epoch FROM clock_timestamp()) * 1000));
    RETURN NEW;
END $$;

CREATE OR REPLACE TRIGGER next_version BEFORE UPDATE ON lots FOR EACH ROW EXECUTE FUNCTION next_version();

-- Copies a lot to Rollcall's room state. This runs for inserts too, so that Rollcall knows every lot's key and can
-- reset it after a restore of the database. `TG_RELID` identifies the table that fired the trigger. Without the check
-- of it, any database role could publish by attaching this function to a temporary table.
CREATE OR REPLACE FUNCTION publish_lot() RETURNS trigger LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF TG_RELID <> 'public.lots'::regclass THEN
        RAISE 'publish_lot is only for the table public.lots';
    END IF;

    PERFORM rollcall_outbox.set('lots/' || NEW.id, 'lot', jsonb_build_object(
        'title', NEW.title, 'price', NEW.price, 'bidder', NEW.bidder, 'version', NEW.version));
    IF OLD.bidder <> NEW.bidder THEN
        PERFORM rollcall_outbox.notify(OLD.bidder, 'outbid', jsonb_build_object('id', NEW.id, 'version', NEW.version));
    END IF;
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER publish_lot AFTER INSERT OR UPDATE ON lots FOR EACH ROW EXECUTE FUNCTION publish_lot();

INSERT INTO lots (id, title, price) VALUES (1, 'Brass telescope', 120), (2, 'Oak writing desk', 340), (3, 'Map of Lisbon', 80)
    ON CONFLICT DO NOTHING;
