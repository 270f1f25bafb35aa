-- The application's functions. A caller needs USAGE on the schema, and EXECUTE.

-- Returns the name, or raises an error if the server would refuse it. If the database's encoding is
-- not UTF8, convert_to rejects the bytes that the server could not read.
CREATE OR REPLACE FUNCTION rollcall_outbox.valid(field text, name text, max_bytes integer)
RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE problem text;
BEGIN
  -- Some drivers take a percent sign for a placeholder, so this file has none.
  IF octet_length(name) <= max_bytes AND name COLLATE "C" ~ '^[!-#\x25-~]*[!-#\x25-.0-~]$' THEN
    RETURN name;
  END IF;

  problem := CASE
    WHEN coalesce(name, '') = '' THEN 'is empty'
    WHEN octet_length(convert_to(name, 'UTF8')) > max_bytes THEN 'is longer than ' || max_bytes || ' bytes'
    WHEN field = 'event' THEN NULL
    WHEN name COLLATE "C" ~ '[\x01-\x1f\x7f]' THEN 'has a control character'
    WHEN field = 'room' AND strpos(name, ' ') > 0 THEN 'has a space'
    WHEN field = 'room' AND right(name, 1) = '/' THEN 'ends with a slash'
    WHEN field = 'room' AND starts_with(name || '/', '$outbox/') THEN 'is reserved'
    WHEN getdatabaseencoding() <> 'UTF8' THEN NULL
    WHEN name COLLATE "C" ~ '[\u0080-\u009f]' THEN 'has a control character'
    WHEN field = 'room' AND name COLLATE "C" ~
      '[\u00a0\u00ad\u034f\u061c\u115f\u1160\u1680\u17b4\u17b5\u180b-\u180f\u2000-\u200b\u200e\u200f'
      '\u2028-\u202f\u205f-\u206f\u2800\u3000\u3164\ufe00-\ufe0d\ufeff\uffa0\ufff0-\ufffb]'
      THEN 'has a space or an invisible character'
  END;
  IF problem IS NOT NULL THEN
    RAISE invalid_parameter_value USING
      MESSAGE = concat('rollcall_outbox: ', field, ' ', quote_nullable(left(name, 300)), ' ', problem),
      HINT = 'Build names from ids, or encode them.';
  END IF;
  RETURN name;
END $$;

-- Returns the JSON as text, or raises an error if no room could accept it. The limit here is 1.5
-- times the server's, because jsonb adds spaces that the server removes before it measures.
CREATE OR REPLACE FUNCTION rollcall_outbox.valid(data jsonb)
RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE encoded text := data;
BEGIN
  IF octet_length(convert_to(encoded, 'UTF8')) <= 196608 THEN
    RETURN encoded;
  END IF;
  RAISE invalid_parameter_value USING MESSAGE = 'rollcall_outbox: ' || CASE
    WHEN data IS NULL THEN 'the JSON argument is NULL; pass ''null'' for a JSON null'
    ELSE 'the JSON argument has ' || octet_length(encoded) || ' bytes; no room accepts more than 131072'
  END;
END $$;

-- Raises an error unless the caller owns the function or was granted EXECUTE on it. A grant to
-- PUBLIC does not count. Restoring a dump without privileges gives PUBLIC that grant, and read-only
-- roles, which have USAGE on every schema, could then publish.
CREATE OR REPLACE FUNCTION rollcall_outbox.authorize(caller name, called regprocedure)
RETURNS void LANGUAGE plpgsql STABLE AS $$
DECLARE is_allowed boolean := has_function_privilege(caller, called, 'EXECUTE');
BEGIN
  IF has_function_privilege('public', called, 'EXECUTE') THEN
    is_allowed := EXISTS (
      SELECT FROM pg_proc, aclexplode(coalesce(proacl, acldefault('f', proowner)))
      WHERE oid = called AND pg_has_role(caller, nullif(grantee, 0), 'USAGE'));
  END IF;
  IF is_allowed IS NOT TRUE THEN
    RAISE insufficient_privilege USING
      MESSAGE = concat('permission denied for function ', called::regproc),
      HINT = concat('Grant EXECUTE on it to ', quote_ident(caller), '. A grant to PUBLIC does not count.');
  END IF;
END $$;

-- Queues a call, if the caller may execute the function that "kind" names, such as publish.
CREATE OR REPLACE FUNCTION rollcall_outbox.enqueue(
  caller rollcall_outbox.caller, kind text, target text, name text, data jsonb)
RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE encoded text;
BEGIN
  PERFORM rollcall_outbox.authorize(caller, CASE kind
    WHEN 'publish' THEN 'rollcall_outbox.publish(text, text, jsonb)'::regprocedure
    WHEN 'notify' THEN 'rollcall_outbox.notify(text, text, jsonb)'
    WHEN 'set' THEN 'rollcall_outbox.set(text, text, jsonb)'
    WHEN 'delete' THEN 'rollcall_outbox.delete(text, text)'
    WHEN 'revoke' THEN 'rollcall_outbox.revoke(text)'
  END);

  IF kind = 'revoke' THEN
    INSERT INTO rollcall_outbox.revocations (subject) VALUES (rollcall_outbox.valid('subject', target, 255));
    RETURN;
  END IF;

  -- A published message has the sender ROOM/server, and a username has at most 128 bytes. That
  -- leaves 121 bytes for the room's name. The rooms of Pusher apps may have longer names.
  target := CASE
    WHEN kind = 'notify' THEN rollcall_outbox.valid('subject', target, 255)
    WHEN kind = 'publish' AND NOT starts_with(target, '$pusher/') THEN rollcall_outbox.valid('room', target, 121)
    ELSE rollcall_outbox.valid('room', target, 127)
  END;
  IF kind <> 'delete' THEN
    encoded := rollcall_outbox.valid(data);
  END IF;

  IF kind IN ('set', 'delete') THEN
    -- This locks the key's row, so transactions that change the same key are delivered in the order
    -- in which they changed it.
    INSERT INTO rollcall_outbox.state
      VALUES (target, rollcall_outbox.valid('key', name, 256),
        CASE WHEN kind = 'set' THEN data END, CASE WHEN kind = 'delete' THEN now() END)
      ON CONFLICT ON CONSTRAINT state_pkey DO UPDATE SET value = excluded.value, deleted_at = excluded.deleted_at;
  ELSIF name IS NOT NULL THEN
    name := rollcall_outbox.valid('event', name, 200);
  END IF;

  INSERT INTO rollcall_outbox.calls
    VALUES (pg_current_xact_id(), nextval('rollcall_outbox.numbers'), kind, target, name, encoded);
END $$;

GRANT EXECUTE ON FUNCTION rollcall_outbox.enqueue TO PUBLIC;

-- The next four functions run with the caller's privileges, because a SECURITY DEFINER function
-- could not tell who called it. COLLATE overrides the collation of the application's columns, under
-- which searching within a name can fail.
CREATE OR REPLACE FUNCTION rollcall_outbox.publish(room text, event text, data jsonb)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  PERFORM rollcall_outbox.enqueue(current_user, 'publish' COLLATE "C", room, event, data);
END $$;

CREATE OR REPLACE FUNCTION rollcall_outbox.notify(subject text, event text, data jsonb)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  PERFORM rollcall_outbox.enqueue(current_user, 'notify' COLLATE "C", subject, event, data);
END $$;

CREATE OR REPLACE FUNCTION rollcall_outbox.set(room text, key text, value jsonb)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  PERFORM rollcall_outbox.enqueue(current_user, 'set' COLLATE "C", room, key, value);
END $$;

CREATE OR REPLACE FUNCTION rollcall_outbox.delete(room text, key text)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  PERFORM rollcall_outbox.enqueue(current_user, 'delete' COLLATE "C", room, key, NULL);
END $$;

-- A deferred trigger that gives each call its position in the delivery order. It runs while the
-- transaction commits and still holds its locks, so a transaction that waits for those locks gets
-- higher positions. It reads no rows, because that would make SERIALIZABLE transactions conflict.
CREATE OR REPLACE FUNCTION rollcall_outbox.seal()
RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  -- Two kinds of row get no position. One that a restore loads belongs to an earlier transaction,
  -- whose position is in the dump. One from another schema is forged, because any role can attach
  -- this function to a temporary table.
  IF NEW.tx <> pg_current_xact_id() OR TG_TABLE_SCHEMA <> 'rollcall_outbox' THEN
    RETURN NULL;
  END IF;

  -- On a logical replica, a replicated call gets no new position, because its position is
  -- replicated from the publisher too.
  IF current_setting('session_replication_role') = 'replica' THEN
    IF pg_backend_pid() IN (SELECT pid FROM pg_stat_subscription) THEN
      RETURN NULL;
    END IF;
  END IF;

  INSERT INTO rollcall_outbox.commits
    VALUES (nextval('rollcall_outbox.numbers'), NEW.tx, NEW.id, clock_timestamp());
  RETURN NULL;
END $$;

DO $$
DECLARE mode "char";
BEGIN
  SELECT tgenabled INTO mode FROM pg_trigger WHERE tgrelid = 'rollcall_outbox.calls'::regclass AND tgname = 'seal';
  IF NOT FOUND THEN
    CREATE CONSTRAINT TRIGGER seal AFTER INSERT ON rollcall_outbox.calls
      DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION rollcall_outbox.seal();
  END IF;
  IF mode IS DISTINCT FROM 'A' THEN
    ALTER TABLE rollcall_outbox.calls ENABLE ALWAYS TRIGGER seal;
  END IF;
END $$;
