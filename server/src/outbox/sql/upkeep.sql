-- Deletes expired rows, at most 10,000 from each table.
CREATE OR REPLACE FUNCTION rollcall_outbox.expire() RETURNS void LANGUAGE sql AS $$
  DELETE FROM rollcall_outbox.refused WHERE id = ANY (ARRAY(
    SELECT id FROM rollcall_outbox.refused WHERE refused_at < now() - interval '7 days' LIMIT 10000));
  DELETE FROM rollcall_outbox.removed WHERE ctid = ANY (ARRAY(
    SELECT ctid FROM rollcall_outbox.removed WHERE removed_at < now() - interval '7 days' LIMIT 10000));
  DELETE FROM rollcall_outbox.state WHERE ctid = ANY (ARRAY(
    SELECT ctid FROM rollcall_outbox.state WHERE deleted_at < now() - interval '30 days'
    LIMIT 10000 FOR UPDATE SKIP LOCKED));
$$;

-- Describes what is wrong with the schema, if that stops delivery or leaves calls undelivered. The
-- thorough checks can be slow, because they read the deleted rows that VACUUM must keep while a
-- transaction is open.
CREATE OR REPLACE FUNCTION rollcall_outbox.fault(is_thorough boolean)
RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
  hand_over CONSTANT text := '; unless a restore is running, run `rollcall outbox hand-over`';
  secured text;
BEGIN
  SELECT name INTO secured
    FROM unnest(ARRAY['calls', 'commits', 'batch', 'owner', 'state', 'refused', 'missing', 'lanes', 'parked',
      'removed', 'revocations', 'presence', 'presence_changes', 'presence_position']) name
    WHERE row_security_active('rollcall_outbox.' || name);
  IF FOUND THEN
    RETURN concat('row-level security applies to the table ', secured, '; run ALTER TABLE rollcall_outbox.',
      secured, ' DISABLE ROW LEVEL SECURITY');
  ELSIF (SELECT count(*) FROM rollcall_outbox.owner) <> 1 THEN
    RETURN 'the table owner does not have exactly one row' || hand_over;
  ELSIF (SELECT max(number) FROM rollcall_outbox.batch) IS NULL THEN
    RETURN 'the table batch has no row' || hand_over;
  ELSIF NOT EXISTS (
    SELECT FROM pg_trigger WHERE tgrelid = 'rollcall_outbox.calls'::regclass AND tgname = 'seal' AND tgenabled = 'A'
  ) THEN
    RETURN 'the trigger seal on the table calls is not enabled ALWAYS; apply `rollcall outbox sql` again';
  ELSIF (SELECT prosecdef FROM pg_proc WHERE oid = 'rollcall_outbox.set(text, text, jsonb)'::regprocedure) THEN
    RETURN 'an older migration has replaced some functions; apply this release''s `rollcall outbox sql` again';
  ELSIF NOT is_thorough THEN
    RETURN NULL;
  ELSIF (SELECT count(*) FROM rollcall_outbox.batch) > 1 THEN
    RETURN 'the table batch has several rows' || hand_over;
  ELSIF NOT EXISTS (SELECT FROM rollcall_outbox.commits) AND EXISTS (SELECT FROM rollcall_outbox.calls) THEN
    RETURN 'the table calls has rows without a position in the table commits' || hand_over;
  END IF;
  RETURN NULL;
END $$;

-- The outbox's status. Every server reads it every few seconds, so it omits the fields that have
-- their normal value. Its lock timeout keeps it from deadlocking with a restore.
CREATE OR REPLACE FUNCTION rollcall_outbox.report(is_thorough boolean)
RETURNS json LANGUAGE plpgsql STABLE SET lock_timeout = 500 AS $$
DECLARE
  fault text := rollcall_outbox.fault(is_thorough);
  held rollcall_outbox.batch;
  lane rollcall_outbox.lanes;
BEGIN
  IF starts_with(fault, 'row-level security') THEN
    RETURN json_build_object('fault', fault);
  END IF;

  -- The descending scan finds the current row first, however many old versions VACUUM must keep.
  SELECT * INTO held FROM rollcall_outbox.batch ORDER BY number DESC LIMIT 1;
  SELECT * INTO lane FROM rollcall_outbox.lanes ORDER BY since LIMIT 1;

  RETURN json_strip_nulls(json_build_object(
    'fault', fault,
    'version', (SELECT nullif(max(version), 1) FROM rollcall_outbox.owner),
    'owner', (SELECT max(cluster) FROM rollcall_outbox.owner),
    'lag_s', extract(epoch FROM clock_timestamp() - least(
      lane.since,
      (SELECT at FROM rollcall_outbox.revocations ORDER BY id LIMIT 1),
      CASE WHEN held.calls IS NOT NULL THEN held.since END,
      (SELECT at FROM rollcall_outbox.commits
        WHERE position >= (SELECT rollcall_outbox.floor(held)) ORDER BY position LIMIT 1))),
    'lane', CASE WHEN lane.target IS NOT NULL THEN json_build_object(
      'target', lane.target, 'is_user', lane.scope = 'notify', 'reason', lane.reason,
      'count', (SELECT count(DISTINCT target) FROM rollcall_outbox.lanes)) END,
    'revocation', rollcall_outbox.revocation_report(),
    'presence', rollcall_outbox.presence_report(),
    'is_refilling', nullif(held.refill IS NOT NULL, false),
    'wait_reason', held.wait_reason,
    'is_sweeping', nullif(held.sweeper IS NOT NULL, false),
    'swept', (
      SELECT json_build_object('ago_s', extract(epoch FROM clock_timestamp() - held.swept_at), 'count', count(*))
      FROM (SELECT FROM rollcall_outbox.removed LIMIT 10000) counted
      HAVING held.swept_at IS NOT NULL AND (count(*) > 0 OR held.swept_at > clock_timestamp() - interval '1 hour')),
    'refused', (
      SELECT json_build_object('count', count(*), 'reason', (array_agg(reason))[1]) FROM (
        SELECT reason FROM rollcall_outbox.refused WHERE kind IN ('publish', 'notify') ORDER BY id DESC LIMIT 10000
      ) counted HAVING count(*) > 0),
    'missing', (
      SELECT json_build_object('count', count(*), 'reason', (array_agg(reason))[1], 'rooms', ARRAY(
        WITH RECURSIVE rooms (room) AS (
          SELECT min(room) FROM rollcall_outbox.missing UNION ALL
          SELECT (SELECT min(m.room) FROM rollcall_outbox.missing m WHERE m.room > rooms.room)
          FROM rooms WHERE room IS NOT NULL
        ) SELECT room FROM rooms WHERE room IS NOT NULL LIMIT 5
      )) FROM (SELECT reason FROM rollcall_outbox.missing ORDER BY room, key LIMIT 10000) counted HAVING count(*) > 0)));
END $$;

-- Queues the calls that have no position in the delivery order (the table `commits`), because the trigger `seal`, which
-- assigns it, did not run for them. Messages are delivered unchanged. For a `set` or `delete`, the key's current value
-- in the table `state` is sent instead, because a later call may have changed the key again.
CREATE OR REPLACE FUNCTION rollcall_outbox.adopt() RETURNS void LANGUAGE sql AS $$
  WITH orphans AS MATERIALIZED (
    SELECT tx FROM rollcall_outbox.calls EXCEPT SELECT tx FROM rollcall_outbox.commits
  ), changes AS (
    DELETE FROM rollcall_outbox.calls WHERE tx = ANY (ARRAY(TABLE orphans)) AND kind IN ('set', 'delete')
    RETURNING target, name
  ), keys AS (
    INSERT INTO rollcall_outbox.missing SELECT DISTINCT target, name, 'the call had no position', 0, true FROM changes
      ON CONFLICT (room, key) DO UPDATE SET is_due = true
  )
  INSERT INTO rollcall_outbox.commits
    SELECT nextval('rollcall_outbox.numbers'), tx, max(id), clock_timestamp() FROM rollcall_outbox.calls
    WHERE tx = ANY (ARRAY(TABLE orphans)) AND kind NOT IN ('set', 'delete') GROUP BY tx ORDER BY max(id);
$$;

-- Gives the tables `owner` and `batch` exactly one row each again, when the outbox is handed over to a cluster. The
-- relay (the server's delivery task) never repairs them by itself, because a running restore of the database may be
-- about to load the missing rows.
CREATE OR REPLACE FUNCTION rollcall_outbox.repair() RETURNS void LANGUAGE sql AS $$
  DELETE FROM rollcall_outbox.owner WHERE version > (SELECT min(version) FROM rollcall_outbox.owner);
  INSERT INTO rollcall_outbox.owner SELECT 1 WHERE NOT EXISTS (SELECT FROM rollcall_outbox.owner);

  WITH surplus AS (
    DELETE FROM rollcall_outbox.batch WHERE number < (SELECT max(number) FROM rollcall_outbox.batch) RETURNING calls
  )
  INSERT INTO rollcall_outbox.refused (reason, tx, kind, target, name, data)
    SELECT 'possibly delivered before the table batch got a second row', tx, kind, target, name, data
    FROM surplus, unnest(calls) WHERE kind IN ('publish', 'notify');
  INSERT INTO rollcall_outbox.batch SELECT 0 WHERE NOT EXISTS (SELECT FROM rollcall_outbox.batch);

  -- The relay's writes of presence must match the number `fence`, so changing it makes the relay
  -- start over and compare the whole presence table with the cluster. That is needed because a
  -- TRUNCATE may have emptied the table.
  UPDATE rollcall_outbox.presence_position SET fence = -abs(fence);

  SELECT rollcall_outbox.adopt();
$$;

DO $$
DECLARE
  is_upgrade CONSTANT boolean := to_regprocedure('rollcall_outbox.version()') IS NULL;
  statement text;
BEGIN
  -- Servers begin to deliver once this function exists, so it is created after all others.
  CREATE OR REPLACE FUNCTION rollcall_outbox.version() RETURNS integer LANGUAGE sql AS 'SELECT 2';

  -- Roles that have privileges on the objects of version 1 get the same privileges on the tables and functions that
  -- version 2 adds. A repeated run grants nothing, because an operator may have revoked some of them since.
  FOR statement IN
    SELECT concat('GRANT ', privilege_type, ' ON rollcall_outbox.', name, ' TO ', grantee::regrole)
    FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner))),
      unnest(ARRAY['missing', 'lanes', 'parked', 'removed', 'revocations', 'presence', 'presence_changes',
        'presence_position']) name
    WHERE oid = 'rollcall_outbox.batch'::regclass AND grantee <> 0 AND is_upgrade
    UNION ALL
    SELECT concat('GRANT EXECUTE ON FUNCTION rollcall_outbox.', name, ' TO ', grantee::regrole)
    FROM pg_proc, aclexplode(coalesce(proacl, acldefault('f', proowner))),
      unnest(ARRAY['poll', 'advance', 'pass', 'release', 'amend', 'retry', 'fault', 'report', 'adopt', 'repair',
        'resync', 'version', 'revoke', 'check_term', 'revocation_report', 'is_online', 'presence_is_current',
        'presence_open', 'presence_known', 'presence_record', 'presence_due', 'presence_postpone', 'presence_take',
        'presence_apply', 'presence_erase', 'presence_report', 'micros', 'witnesses', 'witness', 'hold_complete',
        'cut_off', 'confirm', 'lost', 'resume', 'enter', 'has_seal', 'must_revoke']) name
    WHERE oid = 'rollcall_outbox.take(bigint, bigint)'::regprocedure AND grantee <> 0 AND is_upgrade
  LOOP
    EXECUTE statement;
  END LOOP;

  -- Only the functions that check their caller stay open to every role.
  REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA rollcall_outbox FROM PUBLIC;
  GRANT EXECUTE ON FUNCTION rollcall_outbox.enqueue, rollcall_outbox.presence_lock TO PUBLIC;
END $$;
