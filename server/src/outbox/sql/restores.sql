-- Counts the witnesses. A witness is a row of the table state with an empty room name, which shows
-- that the data is complete. A restore loads that table last, so a database without a witness is
-- new, truncated or still being restored.
CREATE OR REPLACE FUNCTION rollcall_outbox.witnesses() RETURNS bigint LANGUAGE sql STABLE AS $$
  SELECT count(*) FROM rollcall_outbox.state WHERE room = '';
$$;

-- Ensures that the table `state` has exactly one witness, the row that marks the data as complete. A new witness gets a
-- random key, so that it cannot collide with the one that a running restore is about to load. If there are two, a
-- restore has finished loading after the relay had begun to send all keys to the cluster again (a refill). That refill
-- may have missed keys, so it starts over.
CREATE OR REPLACE FUNCTION rollcall_outbox.witness() RETURNS void LANGUAGE sql AS $$
  UPDATE rollcall_outbox.batch SET refill = ARRAY['false', '', ''] WHERE rollcall_outbox.witnesses() > 1;
  DELETE FROM rollcall_outbox.state
    WHERE room = '' AND key > (SELECT min(key) FROM rollcall_outbox.state WHERE room = '');
  INSERT INTO rollcall_outbox.state SELECT '', gen_random_uuid() WHERE rollcall_outbox.witnesses() = 0;
$$;

-- Starts each of the relay's transactions by locking all tables, with a short timeout. A restore,
-- or DROP SCHEMA, locks them in another order. The relay then times out before PostgreSQL could
-- resolve the deadlock by aborting the restore.
CREATE OR REPLACE FUNCTION rollcall_outbox.enter() RETURNS void LANGUAGE plpgsql SET lock_timeout = 500 AS $$
BEGIN
  LOCK rollcall_outbox.owner, rollcall_outbox.calls, rollcall_outbox.commits, rollcall_outbox.state,
    rollcall_outbox.refused, rollcall_outbox.batch, rollcall_outbox.removed, rollcall_outbox.missing,
    rollcall_outbox.lanes, rollcall_outbox.parked, rollcall_outbox.revocations IN ACCESS SHARE MODE;
END $$;

-- Whether the trigger named `seal` exists. A restore creates triggers after it has loaded all rows,
-- so while the trigger is missing, a restore may still be running.
CREATE OR REPLACE FUNCTION rollcall_outbox.has_seal() RETURNS boolean LANGUAGE sql STABLE AS $$
  SELECT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'rollcall_outbox.calls'::regclass AND tgname = 'seal');
$$;

-- Locks the row of the current batch, and fails if another relay has started or the database was restored. Unlike the
-- function `hold`, it also fails if the table `state`, which has every key's current value, was truncated. After a
-- restore, the relay deletes from the cluster the outbox's keys that this table lacks, so an empty table would make it
-- delete all of them.
CREATE OR REPLACE FUNCTION rollcall_outbox.hold_complete(own_term bigint, own_number bigint)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  PERFORM rollcall_outbox.hold(own_term, own_number);
  IF rollcall_outbox.witnesses() = 0 THEN
    RAISE 'the table state was truncated';
  END IF;
END $$;

-- Detects that this database is behind the cluster, as after a restore. It returns the cut-off, the time of the last
-- batch that the database knows of, or NULL if nothing was lost. The relay then deletes from the cluster the keys and
-- messages of later batches that this database no longer has (a sweep). `newest_us` is the time of the latest batch
-- that the cluster has seen.
--
-- A batch row without a time was created by the migration or by `repair`. That alone needs no
-- sweep, as long as the table `state` has its witness, the row that marks the data as complete.
CREATE OR REPLACE FUNCTION rollcall_outbox.cut_off(own_cluster text, newest_us bigint)
RETURNS bigint LANGUAGE sql STABLE AS $$
  SELECT coalesce(taken_us, 0) FROM (SELECT) one LEFT JOIN (
    SELECT coalesce((departures ->> own_cluster)::bigint, taken_us) AS taken_us, sweeper
    FROM rollcall_outbox.batch ORDER BY number DESC LIMIT 1
  ) latest ON true
  WHERE newest_us > 0 AND (taken_us < newest_us OR sweeper IS NOT NULL OR rollcall_outbox.witnesses() = 0);
$$;

-- Records an operator's confirmation that the relay may delete from the cluster the keys and messages that this
-- database no longer has (a sweep). `cut_off_us` is the result of the function `cut_off` when the operator was shown
-- what would be deleted. The call fails if that result has changed since.
CREATE OR REPLACE FUNCTION rollcall_outbox.confirm(own_cluster text, newest_us bigint, cut_off_us bigint)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF rollcall_outbox.cut_off(own_cluster, newest_us) IS DISTINCT FROM cut_off_us THEN
    RAISE 'the database has just changed; try again';
  END IF;

  UPDATE rollcall_outbox.batch SET taken_us = cut_off_us, sweeper = own_cluster;
  PERFORM rollcall_outbox.witness();
END $$;

-- Returns the indexes of the `items` that the cluster has, but that this database has lost in a
-- restore. An item is either a room and a key, or the transaction of a message that was delivered
-- after the last batch that this database knows of. A key is lost if the table `state` has no value
-- for it. A message is lost unless its transaction still waits for delivery here.
CREATE OR REPLACE FUNCTION rollcall_outbox.lost(items json) RETURNS SETOF bigint LANGUAGE sql STABLE AS $$
  WITH item AS MATERIALIZED (
    SELECT * FROM ROWS FROM (
      json_to_recordset(items) AS (room text, key text, tx xid8, committed_us bigint)
    ) WITH ORDINALITY
  ), waiting (tx, committed_us) AS (
    SELECT tx, rollcall_outbox.micros(at) FROM rollcall_outbox.commits
    UNION ALL SELECT tx, committed_us FROM rollcall_outbox.parked
    UNION ALL SELECT c.tx, c.committed_us FROM rollcall_outbox.batch b,
      unnest(b.calls, b.committed_us) c (tx, kind, target, name, data, is_split, committed_us)
  ), unknown AS MATERIALIZED (
    SELECT tx, committed_us FROM item WHERE tx IS NOT NULL
    EXCEPT SELECT tx, coalesce(committed_us, 0) FROM waiting WHERE EXISTS (SELECT FROM item WHERE tx IS NOT NULL)
  )
  SELECT ordinality - 1 FROM item WHERE CASE
    WHEN tx IS NOT NULL THEN (tx, committed_us) IN (TABLE unknown)
    ELSE (SELECT value IS NULL FROM rollcall_outbox.state s WHERE s.room = item.room AND s.key = item.key) IS NOT FALSE
  END;
$$;

-- The last step of a relay's start. It follows any sweep, which deletes from the cluster the keys and messages that a
-- restored database no longer has. It raises the batch's time, `taken_us`, to at least the time of the latest batch
-- that the cluster has seen, and returns it. A sweep considers only messages from batches after `taken_us`. So if the
-- database is later restored to this point, the next sweep does not delete the messages that this one has kept.
CREATE OR REPLACE FUNCTION rollcall_outbox.resume(
  own_term bigint, own_number bigint, newest_us bigint, has_swept boolean)
RETURNS bigint LANGUAGE sql AS $$
  SELECT CASE WHEN has_swept THEN rollcall_outbox.hold_complete(own_term, own_number) END;
  SELECT rollcall_outbox.hold(own_term, own_number), rollcall_outbox.witness();

  UPDATE rollcall_outbox.batch SET
    taken_us = greatest(coalesce(taken_us, rollcall_outbox.micros(now())), newest_us + has_swept::integer),
    swept_at = CASE WHEN has_swept THEN now() ELSE swept_at END, sweeper = NULL, wait_reason = NULL
  WHERE number = own_number RETURNING taken_us;
$$;
