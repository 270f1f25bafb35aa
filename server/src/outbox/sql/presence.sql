-- The presence table, which says who is online. The relay first queues changes in presence_changes,
-- where no lock or trigger of the application can hold it up. A second connection then applies them
-- to the table.
DO $$ BEGIN
  IF to_regclass('rollcall_outbox.presence') IS NOT NULL THEN
    RETURN;
  END IF;

  -- Names keep the default collation. With "C", a join could not use the application's indexes.
  CREATE TABLE rollcall_outbox.presence (
    name text PRIMARY KEY,
    -- The part of the name before its last slash, or NULL if it has none.
    room text,
    online boolean NOT NULL DEFAULT false,
    -- When the last join or leave was recorded.
    since timestamptz NOT NULL,
    -- The address of each device, such as {"phone": {"ip": "192.0.2.1", "port": 4000}}.
    devices jsonb NOT NULL DEFAULT '{}'
  );
  CREATE INDEX presence_rooms ON rollcall_outbox.presence (room);
  CREATE INDEX presence_leaves ON rollcall_outbox.presence (since) WHERE NOT online;

  -- The changes that are not in the table yet.
  CREATE TABLE rollcall_outbox.presence_changes (
    id bigint PRIMARY KEY DEFAULT nextval('rollcall_outbox.numbers'),
    name text NOT NULL,
    -- All of the name's devices after the change. '{}' means that it has left, and NULL deletes its
    -- row.
    devices jsonb,
    at timestamptz NOT NULL DEFAULT now(),
    failures integer NOT NULL DEFAULT 0,
    -- When to try again. It is NULL before the first attempt, and 'infinity' while an earlier
    -- change of the same name waits.
    retry_at timestamptz,
    error text
  );
  CREATE INDEX presence_order ON rollcall_outbox.presence_changes (name, id);
  CREATE INDEX presence_arrivals ON rollcall_outbox.presence_changes (id) WHERE retry_at IS NULL;
  CREATE INDEX presence_retries ON rollcall_outbox.presence_changes (retry_at) WHERE retry_at IS NOT NULL;

  -- How far the cluster's presence events are recorded. It has one row once a relay has started.
  CREATE TABLE rollcall_outbox.presence_position (
    -- A relay's write must present this number, and then raises it. A mismatch shows the relay that another relay has
    -- started, or that the database was restored. The number is also the primary key. Since it changes with each write,
    -- a lookup skips the old row versions that VACUUM must keep while a transaction is open.
    fence bigint PRIMARY KEY,
    cluster text,
    prefixes text[],
    -- The cluster's revision up to which changes are recorded. If it is NULL, the relay must
    -- compare the whole table with the cluster.
    revision bigint,
    -- The last time at which the relay's server had a quorum, and the relay had queued all presence changes.
    current_at timestamptz,
    -- After another cluster has taken over the outbox, the names that are online in the table but not in that cluster
    -- stay online until this time, so that their clients can reconnect.
    grace_until timestamptz
  );
END $$;

CREATE OR REPLACE FUNCTION rollcall_outbox.presence_is_current()
RETURNS boolean LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
BEGIN
  RETURN (SELECT current_at FROM rollcall_outbox.presence_position ORDER BY fence DESC LIMIT 1)
    > clock_timestamp() - interval '15 s' IS TRUE;
END $$;

-- Returns whether a name is online, and if so locks its row, so that its leave waits for the
-- caller's transaction. It is SECURITY DEFINER because FOR SHARE needs the UPDATE privilege. A name
-- with a queued leave counts as offline. Otherwise a failing trigger, or a stream of readers that
-- lock the row, could keep it online.
CREATE OR REPLACE FUNCTION rollcall_outbox.presence_lock(caller rollcall_outbox.caller, username text)
RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
BEGIN
  PERFORM rollcall_outbox.authorize(caller, 'rollcall_outbox.is_online(text)');
  IF NOT rollcall_outbox.presence_is_current() THEN
    RAISE object_not_in_prerequisite_state USING MESSAGE = 'rollcall_outbox: presence is stale',
      HINT = 'Set `presence` in [outbox] on every server, and see `rollcall status`.';
  END IF;

  PERFORM FROM rollcall_outbox.presence p WHERE name = username COLLATE "default" AND online AND NOT EXISTS (
    SELECT FROM rollcall_outbox.presence_changes c WHERE c.name = p.name AND coalesce(c.devices, '{}') = '{}'
  ) FOR SHARE;
  RETURN FOUND;
END $$;

GRANT EXECUTE ON FUNCTION rollcall_outbox.presence_lock TO PUBLIC;

-- The application calls this. Like publish, it runs with the caller's privileges, so that it can
-- pass on who the caller is.
CREATE OR REPLACE FUNCTION rollcall_outbox.is_online(username text) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
  RETURN rollcall_outbox.presence_lock(current_user, username COLLATE "default");
END $$;

-- Starts a relay's recording of presence, shuts out earlier relays, and returns the position from
-- which to continue. Only names that start with one of `own_prefixes` are recorded. If that list
-- has changed, this queues the deletion of the names that no longer match it.
CREATE OR REPLACE FUNCTION rollcall_outbox.presence_open(
  own_term bigint, own_cluster text, own_prefixes text[], grace interval)
RETURNS json LANGUAGE plpgsql SET row_security = off AS $$
DECLARE held rollcall_outbox.presence_position;
BEGIN
  IF getdatabaseencoding() <> 'UTF8' THEN
    RAISE USING MESSAGE = concat('the database has the encoding ', getdatabaseencoding(), '; presence needs UTF8');
  END IF;
  LOCK rollcall_outbox.presence_position IN SHARE ROW EXCLUSIVE MODE;
  PERFORM rollcall_outbox.check_term(own_term);
  SELECT * INTO held FROM rollcall_outbox.presence_position ORDER BY fence DESC LIMIT 1;

  IF held.cluster <> own_cluster THEN
    held.grace_until := clock_timestamp() + grace;
  END IF;
  IF (held.cluster, held.prefixes) IS DISTINCT FROM (own_cluster, own_prefixes) THEN
    held.revision := NULL;
    held.current_at := NULL;
    INSERT INTO rollcall_outbox.presence_changes (name)
      SELECT name FROM (
        SELECT name FROM rollcall_outbox.presence UNION SELECT name FROM rollcall_outbox.presence_changes
      ) names WHERE NOT EXISTS (
        -- The names of a Pusher app are selected only by a prefix that starts with $pusher/.
        SELECT FROM unnest(own_prefixes) prefix WHERE name ^@ prefix AND (prefix ^@ '$pusher/' OR NOT name ^@ '$pusher/'));
  END IF;

  -- The fence is the number that a relay's writes must match. The new one is at least the current
  -- time in microseconds, so that a restored database cannot hand out a fence that an earlier relay
  -- still holds.
  held.fence := greatest(held.fence + 1, extract(epoch FROM clock_timestamp()) * 1e6);
  held.cluster := own_cluster;
  held.prefixes := own_prefixes;
  DELETE FROM rollcall_outbox.presence_position;
  INSERT INTO rollcall_outbox.presence_position SELECT (held).*;

  RETURN json_build_object('fence', held.fence, 'revision', held.revision,
    'grace_s', greatest(0, extract(epoch FROM held.grace_until - clock_timestamp())));
END $$;

-- The names that are online once all recorded changes are applied.
CREATE OR REPLACE FUNCTION rollcall_outbox.presence_known()
RETURNS TABLE (name text, devices jsonb) LANGUAGE sql STABLE SET row_security = off AS $$
  SELECT * FROM (
    SELECT DISTINCT ON (name COLLATE "C") name, devices FROM (
      SELECT name, devices, id FROM rollcall_outbox.presence_changes
      UNION ALL SELECT name, devices, 0 FROM rollcall_outbox.presence WHERE online
    ) states ORDER BY name COLLATE "C", id DESC
  ) latest WHERE devices <> '{}';
$$;

-- Queues changes, each a pair of a name and its devices, and stores the new position. An idle relay
-- calls this every 5 s without changes, to show that the table is current.
CREATE OR REPLACE FUNCTION rollcall_outbox.presence_record(
  own_term bigint, own_fence bigint, through bigint, is_current boolean, expires boolean, changes json)
RETURNS void LANGUAGE plpgsql SET enable_seqscan = off SET jit = off SET row_security = off AS $$
BEGIN
  UPDATE rollcall_outbox.presence_position
    SET fence = fence + 1, revision = through, current_at = CASE WHEN is_current THEN now() ELSE current_at END
    WHERE fence = own_fence;
  IF NOT FOUND THEN
    RAISE 'another relay has started, or the database was restored';
  END IF;
  PERFORM rollcall_outbox.check_term(own_term);

  INSERT INTO rollcall_outbox.presence_changes (name, devices)
    SELECT change->>0, (change->1)::jsonb FROM json_array_elements(changes) WITH ORDINALITY e (change, n) ORDER BY n;

  -- Names that have been offline for 30 days are deleted through the queue of changes. If the
  -- application blocks such a deletion, it then delays only that name.
  IF expires THEN
    INSERT INTO rollcall_outbox.presence_changes (name)
      SELECT name FROM rollcall_outbox.presence p WHERE NOT online AND since < now() - interval '30 days'
        AND (SELECT true FROM rollcall_outbox.presence_changes WHERE name = p.name LIMIT 1) IS NULL
      LIMIT 1000;
  END IF;
END $$;

-- Lists the queued changes to apply next to the presence table. Only a username's oldest change is due, so that the
-- application's triggers see a join and its leave as separate updates. Later changes are set aside until their
-- predecessor is applied. Otherwise each call would read the whole backlog of a username whose oldest change keeps
-- failing. The scan starts at the id `floor`, to skip the deleted rows of applied changes, which VACUUM must keep while
-- a transaction is open.
CREATE OR REPLACE FUNCTION rollcall_outbox.presence_due(floor bigint) RETURNS json LANGUAGE sql
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off SET row_security = off AS $$
  WITH arrived AS MATERIALIZED (
    SELECT id, (
      SELECT id FROM rollcall_outbox.presence_changes WHERE name >= c.name ORDER BY name, id LIMIT 1) AS first
    FROM rollcall_outbox.presence_changes c WHERE id >= floor AND retry_at IS NULL ORDER BY id LIMIT 2000
  ), later AS (
    -- Postpone a name's later changes until its oldest one is applied, but only while holding a
    -- lock on that oldest change. Otherwise a former relay could apply the oldest change right now,
    -- and would not see that it must make the next one due again.
    UPDATE rollcall_outbox.presence_changes SET retry_at = 'infinity' WHERE id = ANY (ARRAY(
      SELECT id FROM arrived WHERE id <> first
        AND (SELECT true FROM rollcall_outbox.presence_changes WHERE id = first FOR KEY SHARE SKIP LOCKED)))
  )
  SELECT json_build_object(
    'oldest', (SELECT min(id) FROM rollcall_outbox.presence_changes WHERE id >= floor),
    'fresh', ARRAY(SELECT id FROM arrived WHERE id = first),
    'retries', ARRAY(
      SELECT id FROM rollcall_outbox.presence_changes WHERE retry_at <= now() ORDER BY retry_at LIMIT 1000));
$$;

-- Schedules a retry of changes. The pause doubles with each failure, up to 6.4 s. If "why" is NULL,
-- the row was only locked, which does not count as a failure.
CREATE OR REPLACE FUNCTION rollcall_outbox.presence_postpone(own_term bigint, ids bigint[], why text)
RETURNS void LANGUAGE sql SET enable_seqscan = off SET jit = off SET row_security = off AS $$
  SELECT rollcall_outbox.check_term(own_term);
  UPDATE rollcall_outbox.presence_changes
    SET error = coalesce(left(why, 500), 'its row is locked'),
      failures = CASE WHEN why IS NULL THEN 0 ELSE least(failures + 1, 6) END,
      retry_at = clock_timestamp() + interval '100 ms' * CASE WHEN why IS NULL THEN 1 ELSE 2 ^ failures END
    WHERE id = ANY (ARRAY(
      SELECT id FROM rollcall_outbox.presence_changes WHERE id = ANY (ids) FOR UPDATE SKIP LOCKED));
$$;

-- Takes the changes with these `ids` out of the queue `presence_changes` and returns them. A change is postponed
-- instead if its row in the presence table cannot be locked without waiting. The removal happens in the same
-- transaction as the application's triggers, so that each change fires them exactly once.
CREATE OR REPLACE FUNCTION rollcall_outbox.presence_take(
  own_term bigint, ids bigint[], OUT taken rollcall_outbox.presence_changes[], OUT new_names text[])
LANGUAGE plpgsql SET enable_seqscan = off SET enable_sort = off SET jit = off SET row_security = off AS $$
BEGIN
  WITH due AS MATERIALIZED (
    SELECT id, name, (SELECT true FROM rollcall_outbox.presence WHERE name = c.name) IS NULL AS is_new
    FROM rollcall_outbox.presence_changes c WHERE id = ANY (ids) FOR UPDATE SKIP LOCKED
  ), removed AS (
    DELETE FROM rollcall_outbox.presence_changes c WHERE id = ANY (ARRAY(
      SELECT id FROM due WHERE is_new
        OR (SELECT true FROM rollcall_outbox.presence WHERE name = due.name FOR NO KEY UPDATE SKIP LOCKED)))
    RETURNING id, c
  )
  SELECT ARRAY(SELECT c FROM removed ORDER BY id), ARRAY(SELECT name FROM due WHERE is_new) INTO taken, new_names;

  -- Makes each name's next change due. The name is compared with BETWEEN, because with "=" the
  -- planner could search the primary key instead of the index `presence_order`. With ">=" alone,
  -- each search would pass over all the rows that were just deleted.
  UPDATE rollcall_outbox.presence_changes SET retry_at = NULL WHERE id = ANY (ARRAY(
    SELECT next.id FROM unnest(taken) c, LATERAL (
      SELECT id, retry_at FROM rollcall_outbox.presence_changes WHERE name BETWEEN c.name AND c.name
        ORDER BY name, id LIMIT 1
    ) next WHERE next.retry_at = 'infinity'));

  PERFORM rollcall_outbox.presence_postpone(own_term, ids, NULL);
END $$;

-- Applies those of the changes whose rows are not locked. If one fails, it applies none and returns
-- the error. It has no SECURITY DEFINER or SET clause, because the application's triggers would
-- inherit them.
CREATE OR REPLACE FUNCTION rollcall_outbox.presence_apply(own_term bigint, ids bigint[])
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  taken rollcall_outbox.presence_changes[];
  new_names text[];
  deleted text[];
BEGIN
  SELECT * INTO taken, new_names FROM rollcall_outbox.presence_take(own_term, ids);

  -- A new row is first inserted as offline, so that triggers see a name's first join as an UPDATE,
  -- like every later one.
  INSERT INTO rollcall_outbox.presence (name, room, since)
    SELECT name, substring(name FROM '^(.*)/'), at FROM unnest(taken)
    WHERE devices IS NOT NULL AND name IN (SELECT unnest(new_names));

  -- The rows exist, but an upsert always uses the index. An UPDATE could keep a cached plan that
  -- scans the table, from when the table was small.
  INSERT INTO rollcall_outbox.presence AS p (name, room, online, since, devices)
    SELECT name, substring(name FROM '^(.*)/'), devices <> '{}', at, devices FROM unnest(taken)
    WHERE devices IS NOT NULL
    ON CONFLICT (name) DO UPDATE SET online = excluded.online, devices = excluded.devices,
      since = CASE WHEN p.online = excluded.online THEN p.since ELSE excluded.since END;

  deleted := ARRAY(SELECT name FROM unnest(taken) WHERE devices IS NULL);
  IF deleted <> '{}' THEN
    EXECUTE 'DELETE FROM rollcall_outbox.presence WHERE name = ANY ($1)' USING deleted;
  END IF;

  -- Deferred constraints are checked now. At the commit, this function could no longer catch their
  -- error.
  SET CONSTRAINTS ALL IMMEDIATE;
  RETURN NULL;
EXCEPTION WHEN query_canceled OR assert_failure OR OTHERS THEN
  RETURN SQLERRM;
END $$;

-- Deletes the presence table's rows for those of `names` that are offline and not locked. Returns one of `names` that
-- still has a row or a queued change, or NULL if none has.
CREATE OR REPLACE FUNCTION rollcall_outbox.presence_erase(names text[]) RETURNS text LANGUAGE sql AS $$
  DELETE FROM rollcall_outbox.presence WHERE name = ANY (ARRAY(
    SELECT name FROM rollcall_outbox.presence WHERE name = ANY (names) AND NOT online FOR UPDATE SKIP LOCKED));
  SELECT name FROM rollcall_outbox.presence WHERE name = ANY (names)
    UNION ALL SELECT name FROM rollcall_outbox.presence_changes WHERE name = ANY (names) LIMIT 1;
$$;

-- A part of the outbox's status. It is NULL until a relay has recorded presence.
CREATE OR REPLACE FUNCTION rollcall_outbox.presence_report() RETURNS json LANGUAGE sql AS $$
  SELECT json_build_object('is_current', rollcall_outbox.presence_is_current(), 'oldest', (
    SELECT json_build_object('name', name, 'error', error, 'lag_s', extract(epoch FROM clock_timestamp() - at))
    FROM rollcall_outbox.presence_changes ORDER BY id LIMIT 1
  )) FROM rollcall_outbox.presence_position ORDER BY fence DESC LIMIT 1;
$$;
