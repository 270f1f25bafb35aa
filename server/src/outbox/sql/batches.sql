-- Returns the floor: the lowest position in the table `commits` that may still be undelivered.
-- Scans start there, to skip the delivered rows that VACUUM must keep while a transaction is open.
-- The batch row stores an earlier floor and the snapshot in which it was computed. Transactions
-- that have committed since that snapshot can have lower positions, so they lower the result.
CREATE OR REPLACE FUNCTION rollcall_outbox.floor(held rollcall_outbox.batch)
RETURNS bigint LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN least(held.floor,
    (SELECT min(id) FROM rollcall_outbox.calls
      WHERE tx >= pg_snapshot_xmax(held.snapshot) AND tx < pg_snapshot_xmax(pg_current_snapshot())),
    (SELECT min(id) FROM rollcall_outbox.calls WHERE tx = ANY (ARRAY(
      SELECT open FROM pg_snapshot_xip(held.snapshot) open
      WHERE pg_visible_in_snapshot(open, pg_current_snapshot())))));
END $$;

-- Drops the delivered batch, waits for work, and returns whether there is a new batch. The argument
-- `pauses` is how many times it may sleep for 10 ms. Waiting within one statement saves the relay a
-- hundred requests a second.
CREATE OR REPLACE FUNCTION rollcall_outbox.poll(own_term bigint, own_number bigint, pauses integer)
RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
  held rollcall_outbox.batch;
  started timestamptz;
BEGIN
  LOOP
    started := clock_timestamp();
    SELECT * INTO held FROM rollcall_outbox.batch WHERE number = own_number AND term = own_term;
    EXIT WHEN NOT FOUND OR held.calls IS NOT NULL OR held.refill IS NOT NULL;

    PERFORM FROM rollcall_outbox.commits WHERE position >= (SELECT rollcall_outbox.floor(held)) LIMIT 1;
    EXIT WHEN FOUND;
    PERFORM WHERE EXISTS (SELECT FROM rollcall_outbox.lanes WHERE retry_at <= started)
      OR EXISTS (SELECT FROM rollcall_outbox.missing WHERE is_due)
      OR pauses > 0 AND EXISTS (SELECT FROM rollcall_outbox.revocations WHERE retry_at <= started);
    -- A poll that finds no work normally writes nothing. But if the checks above took 5 ms, deleted rows are slowing
    -- down the scan of the table `commits`. The poll then leaves this loop and calls `advance`, which stores a newer
    -- starting position for the scan, so that the next poll skips those rows.
    EXIT WHEN FOUND OR clock_timestamp() >= started + interval '5 ms';

    IF pauses = 0 THEN
      RETURN false;
    END IF;
    pauses := pauses - 1;
    PERFORM pg_sleep(0.01);
  END LOOP;
  RETURN rollcall_outbox.advance(rollcall_outbox.hold(own_term, own_number));
END $$;

-- Drops the batch of calls that the relay has delivered, forms the next batch, and returns whether there is one. A
-- batch holds whole transactions, or a part of one transaction that is too large for a batch.
CREATE OR REPLACE FUNCTION rollcall_outbox.advance(held rollcall_outbox.batch)
RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
  max_calls CONSTANT integer := 4000;
  max_bytes CONSTANT integer := 2097152;
  taken rollcall_outbox.call[];
  page rollcall_outbox.call[];
  repairs rollcall_outbox.call[];
BEGIN
  -- Everything below is one SQL statement, so it reads the calls and the table `state` from one snapshot. A key that is
  -- sent again from `state` therefore has its value as of the batch's last call. No later batch can have a call that
  -- would overwrite it with an older value.
  WITH bound AS MATERIALIZED (
    SELECT rollcall_outbox.floor(held) AS floor
  ), head AS MATERIALIZED (
    -- The table `commits` has one row for each call of a transaction. This query lists all of the
    -- transaction's calls at the last of those rows. Each earlier row yields one result without a
    -- call.
    SELECT *, row_number() OVER running AS count, sum(bytes) OVER running AS total
    FROM (
      SELECT c.position, c.at, c.is_split, w.*
      FROM (
        SELECT * FROM rollcall_outbox.commits WHERE position >= (SELECT floor FROM bound)
        ORDER BY position LIMIT max_calls + 1
      ) c LEFT JOIN LATERAL (
        SELECT *, ctid AS row, coalesce(octet_length(data), 0) AS bytes
        FROM rollcall_outbox.calls
        WHERE tx = c.tx AND c.call = (SELECT max(id) FROM rollcall_outbox.calls WHERE tx = c.tx)
        ORDER BY id LIMIT max_calls + 1
      ) w ON true ORDER BY c.position, w.id LIMIT max_calls + 1
    ) rows WINDOW running AS (ORDER BY position, id ROWS UNBOUNDED PRECEDING)
  ), cut AS (
    SELECT position FROM head WHERE count > max_calls OR total > max_bytes ORDER BY count LIMIT 1
  ), chosen AS (
    SELECT * FROM head WHERE id IS NOT NULL AND count <= max_calls AND total <= max_bytes
      AND (position IS DISTINCT FROM (SELECT position FROM cut) OR position = (SELECT min(position) FROM head))
  ), removed AS (
    DELETE FROM rollcall_outbox.calls WHERE ctid = ANY (ARRAY(SELECT row FROM chosen))
  ), completed AS (
    DELETE FROM rollcall_outbox.commits WHERE position >= (SELECT floor FROM bound)
      AND position < coalesce((SELECT position FROM cut), (SELECT max(position) + 1 FROM head))
  ), split AS (
    UPDATE rollcall_outbox.commits SET is_split = true
    WHERE position = (SELECT position FROM cut) AND position = (SELECT min(position) FROM head)
  ), current AS (
    SELECT *, sum(coalesce(octet_length(data), 0)) OVER (ORDER BY is_set, room, key) AS total FROM (
      SELECT deleted_at IS NULL AS is_set, room, key, value::text AS data FROM rollcall_outbox.state
      WHERE held.refill IS NOT NULL AND NOT EXISTS (SELECT FROM cut) AND room <> ''
        AND (deleted_at IS NULL, room, key) > (held.refill[1]::boolean, held.refill[2], held.refill[3])
      ORDER BY is_set, room, key LIMIT 500
    ) rows
  ), due AS (
    SELECT *, sum(coalesce(octet_length(data), 0)) OVER (ORDER BY room, key) AS total FROM (
      SELECT ctid AS row, room, key,
        (SELECT value::text FROM rollcall_outbox.state s WHERE s.room = m.room AND s.key = m.key) AS data
      FROM rollcall_outbox.missing m WHERE is_due AND NOT EXISTS (SELECT FROM cut) ORDER BY room, key LIMIT 500
    ) rows
  ), repeated AS (
    DELETE FROM rollcall_outbox.missing WHERE ctid = ANY (ARRAY(SELECT row FROM due WHERE total <= max_bytes))
  )
  SELECT
    (SELECT array_agg(ROW(tx, kind, target, name, data, is_split)::rollcall_outbox.call ORDER BY count)
      FROM chosen),
    (SELECT array_agg(rollcall_outbox.micros(at) ORDER BY count) FROM chosen),
    (SELECT array_agg(ROW(NULL, CASE WHEN is_set THEN 'set' ELSE 'delete' END, room, key, data,
      false)::rollcall_outbox.call ORDER BY is_set, room, key) FROM current WHERE total <= max_bytes),
    (SELECT array_agg(ROW(NULL, CASE WHEN data IS NULL THEN 'delete' ELSE 'set' END, room, key, data,
      false)::rollcall_outbox.call ORDER BY data IS NOT NULL, room, key) FROM due WHERE total <= max_bytes),
    CASE WHEN EXISTS (SELECT FROM cut) THEN held.refill END,
    coalesce((SELECT position FROM cut), (SELECT max(position) FROM head), nextval('rollcall_outbox.numbers')),
    (SELECT min(at) FROM chosen),
    greatest(held.through, (SELECT max(at) FROM chosen)),
    pg_current_snapshot()
  INTO taken, held.committed_us, page, repairs, held.refill, held.floor, held.since, held.through, held.snapshot;

  IF page IS NOT NULL THEN
    held.refill := (SELECT ARRAY[(kind = 'set')::text, target, name] FROM unnest(page[cardinality(page):]));
  END IF;
  taken := taken || page || repairs;

  held.parked_at := NULL;
  IF EXISTS (SELECT FROM rollcall_outbox.lanes) THEN
    -- A lane (a queue of calls that could not be applied yet) is deleted only one batch after its
    -- last call was taken from it, because that call may fail again and return to the lane.
    DELETE FROM rollcall_outbox.lanes l WHERE retry_at <= clock_timestamp()
      AND (SELECT min(id) FROM rollcall_outbox.parked p WHERE p.target = l.target AND p.scope = l.scope) IS NULL;

    SELECT array_agg(ROW(tx, kind, target, name, data, is_split)::rollcall_outbox.call ORDER BY ordinality),
      array_agg(parked_at ORDER BY ordinality), array_agg(committed_us ORDER BY ordinality),
      least(held.since, min(parked_at))
    INTO taken, held.parked_at, held.committed_us, held.since
    FROM unnest(rollcall_outbox.pass(rollcall_outbox.pass(ARRAY(
      SELECT ROW(target, NULL, NULL, tx, kind, name, data, is_split, NULL, committed_us)::rollcall_outbox.parked
      FROM unnest(taken, held.committed_us) t (tx, kind, target, name, data, is_split, committed_us)
    ), true), false)) WITH ORDINALITY;
  END IF;

  -- The table `missing` lists the keys whose value the cluster has refused. Remove a key from it
  -- once the batch has a newer call for that key. If that call is refused too, the key is listed
  -- again.
  IF EXISTS (SELECT FROM rollcall_outbox.missing) THEN
    DELETE FROM rollcall_outbox.missing WHERE ctid = ANY (ARRAY(
      SELECT (SELECT ctid FROM rollcall_outbox.missing WHERE room = target AND key = name) FROM unnest(taken)
      WHERE kind = 'set' OR kind = 'delete' AND data IS NULL));
  END IF;

  UPDATE rollcall_outbox.batch
    SET number = number + (taken IS NOT NULL)::integer, calls = taken, parked_at = held.parked_at, settled = 0,
      committed_us = held.committed_us, taken_us = CASE
        WHEN taken IS NULL THEN taken_us ELSE greatest(rollcall_outbox.micros(clock_timestamp()), taken_us + 1) END,
      since = held.since, through = held.through, snapshot = held.snapshot, floor = held.floor, refill = held.refill
    WHERE number = held.number;
  RETURN taken IS NOT NULL;
END $$;

-- The next three functions exist for servers that still use version 1 of this schema, until they are upgraded.
CREATE OR REPLACE FUNCTION rollcall_outbox.recover(
  own_term bigint, own_number bigint, own_cluster text, own_series bigint, applied_through timestamptz)
RETURNS void LANGUAGE sql AS $$
  SELECT rollcall_outbox.resync(own_term, own_number, own_cluster, own_series, applied_through);
$$;

CREATE OR REPLACE FUNCTION rollcall_outbox.take(own_term bigint, own_number bigint)
RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
  RETURN rollcall_outbox.poll(own_term, own_number, 0);
END $$;

-- Records that a server which uses schema version 1 refuses the batch's calls from index first + 1 to index last. The
-- keys of those calls go into the table `missing`, so that the server tries to set them again after its upgrade.
CREATE OR REPLACE FUNCTION rollcall_outbox.refuse(
  own_term bigint, own_number bigint, first integer, last integer, why text)
RETURNS void LANGUAGE sql AS $$
  WITH refusals AS (
    INSERT INTO rollcall_outbox.refused (reason, tx, kind, target, name, data)
      SELECT why, tx, kind, target, name, data
      FROM unnest((rollcall_outbox.hold(own_term, own_number)).calls[first + 1 : last])
    RETURNING kind, target, name
  )
  INSERT INTO rollcall_outbox.missing SELECT target, name, why, 0 FROM refusals WHERE kind IN ('set', 'delete')
    ON CONFLICT DO NOTHING;
  UPDATE rollcall_outbox.batch SET settled = last WHERE number = own_number;
$$;
