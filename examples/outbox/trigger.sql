-- Records each change of a PostgreSQL table in the outbox, in the same transaction. The relay then publishes it.
-- Needs PostgreSQL 14 or later. Each role that writes the table must be allowed to insert into the outbox.

-- The trigger's arguments are the room and the name of the table's key column.
CREATE OR REPLACE FUNCTION publish_change() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    max_bytes CONSTANT integer := 16384; -- At most the room's `data_bytes`.
    key_column CONSTANT text := TG_ARGV[1];
    -- Everyone who may read the room sees these columns. Remove private ones here: to_jsonb(NEW) - 'password_hash'.
    new_row CONSTANT jsonb := to_jsonb(NEW);
    old_row CONSTANT jsonb := to_jsonb(OLD);
    -- Keys are sent as text, because JavaScript rounds integers above 2^53.
    new_key CONSTANT text := new_row ->> key_column;
    old_key CONSTANT text := old_row ->> key_column;
    message jsonb;
BEGIN
    IF TG_LEVEL = 'ROW' AND coalesce(new_key, old_key) IS NULL THEN
        RAISE 'key column % of table % is missing or null; pass the primary key to publish_change',
            key_column, TG_TABLE_NAME;
    END IF;
    message := jsonb_strip_nulls(jsonb_build_object(
        'table', TG_TABLE_NAME,
        'key', coalesce(new_key, old_key),
        'old_key', CASE WHEN old_key <> new_key THEN old_key END
    ));
    IF new_row IS NOT NULL THEN
        message := message || jsonb_build_object('row', new_row);
    END IF;

    -- The relay stops at a message that Rollcall refuses: too large, nested too deeply, or with a number beyond a
    -- double's range. Such a change is announced without its row, and if necessary without its key.
    IF octet_length(message::text) > max_bytes
        OR message @? 'strict $.**{32}'
        OR message @? 'strict $.** ? (@.type() == "number") ? (@.abs() > 1e308)'
    THEN
        message := (message - 'row') || '{"omitted": true}';
    END IF;
    IF octet_length(message::text) > max_bytes THEN
        message := message - 'key' - 'old_key';
    END IF;

    INSERT INTO outbox (room, event, data) VALUES (TG_ARGV[0], lower(TG_OP), message::text);
    RETURN NULL;
END
$$;

-- Repeat these two statements for each table.
CREATE OR REPLACE TRIGGER publish_rows AFTER INSERT OR UPDATE OR DELETE ON orders
    FOR EACH ROW EXECUTE FUNCTION publish_change('changes/orders', 'id');
CREATE OR REPLACE TRIGGER publish_truncate AFTER TRUNCATE ON orders
    FOR EACH STATEMENT EXECUTE FUNCTION publish_change('changes/orders');
