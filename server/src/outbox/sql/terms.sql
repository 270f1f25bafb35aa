-- The functions that the server calls. Its role must also be able to read and write the tables, and
-- to use the sequence.

CREATE OR REPLACE FUNCTION rollcall_outbox.micros(at timestamptz) RETURNS bigint LANGUAGE sql STABLE AS $$
  SELECT (extract(epoch FROM at) * 1000000)::bigint;
$$;

-- Makes `successor` the cluster that owns the outbox, shuts out the current relay, and starts to
-- send all keys again (a refill).
--
-- The database records when it formed its latest batch of calls, and a relay detects a restore by that time being older
-- than the one its cluster has seen. If `successor` owned the outbox before, the time is reset to its value when
-- `successor` lost the outbox. Otherwise, after a test cluster had used a restored database, the test's newer batches
-- would hide from production that the database is behind.
CREATE OR REPLACE FUNCTION rollcall_outbox.hand_over(successor text)
RETURNS void LANGUAGE sql AS $$
  UPDATE rollcall_outbox.owner
    SET cluster = successor, former = array_remove(array_remove(cluster || former[1:99], successor), NULL)
    WHERE cluster IS DISTINCT FROM successor;
  UPDATE rollcall_outbox.batch SET term = 0, wait_reason = NULL, refill = ARRAY['false', '', ''],
    taken_us = coalesce((departures ->> successor)::bigint, taken_us),
    departures = (
      SELECT jsonb_object_agg(key, value)
      FROM jsonb_each(jsonb_build_object(coalesce(cluster, ''), taken_us) || coalesce(departures, '{}'))
      WHERE key IN (SELECT unnest(former) FROM rollcall_outbox.owner));
$$;

-- Starts the term of a relay (the server task that delivers the outbox's calls), which shuts out all earlier relays.
-- Returns no row if another cluster owns the outbox and keeps it. With `takes_over` (the setting `take_over`), the
-- caller's cluster becomes the owner, unless it has owned the outbox before. That exception keeps two clusters with
-- this setting from taking the outbox from each other forever.
CREATE OR REPLACE FUNCTION rollcall_outbox.open(own_cluster text, takes_over boolean, own_term bigint)
RETURNS TABLE (previous_term bigint, series bigint, number bigint, cluster text)
LANGUAGE plpgsql AS $$
DECLARE owner rollcall_outbox.owner;
BEGIN
  SELECT * INTO STRICT owner FROM rollcall_outbox.owner FOR UPDATE;
  IF owner.cluster IS DISTINCT FROM own_cluster THEN
    IF owner.cluster IS NOT NULL AND (NOT takes_over OR own_cluster = ANY (owner.former)) THEN
      RETURN;
    END IF;
    PERFORM rollcall_outbox.hand_over(own_cluster);
  END IF;

  SELECT b.term, b.series, b.number, b.cluster INTO STRICT previous_term, series, number, cluster
    FROM rollcall_outbox.batch b FOR UPDATE;
  -- Discard the PostgreSQL snapshot (the set of visible transactions) that is stored with the batch, because
  -- transaction ids differ after a dump is restored.
  UPDATE rollcall_outbox.batch SET term = own_term, snapshot = NULL, floor = 0;
  RETURN NEXT;
END $$;

-- Locks and returns the row of the current batch of calls. Raises an error if that row lacks the caller's term and
-- batch number, which means that another relay (a server's delivery task) has started, or that the database was
-- restored.
CREATE OR REPLACE FUNCTION rollcall_outbox.hold(own_term bigint, own_number bigint)
RETURNS rollcall_outbox.batch LANGUAGE plpgsql AS $$
DECLARE held rollcall_outbox.batch;
BEGIN
  SELECT * INTO held FROM rollcall_outbox.batch WHERE number = own_number AND term = own_term FOR UPDATE;
  IF NOT FOUND THEN
    RAISE 'another relay has started, or the database was restored';
  END IF;
  RETURN held;
END $$;

-- Starts to send all state keys to the cluster again (a refill), after the database or the cluster has lost data. The
-- cluster may already have applied some calls that the database still lists as undelivered: those committed up to the
-- time `applied_through`, and those of the current batch if the cluster no longer knows how much of it was applied. The
-- messages among these calls move to the table `refused`, so that none is delivered twice.
CREATE OR REPLACE FUNCTION rollcall_outbox.resync(
  own_term bigint, own_number bigint, own_cluster text, own_series bigint, applied_through timestamptz)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  held rollcall_outbox.batch := rollcall_outbox.hold(own_term, own_number);
  is_in_doubt boolean := held.series <> own_series
    AND (held.cluster = own_cluster OR held.through <= applied_through);
BEGIN
  WITH old AS (
    DELETE FROM rollcall_outbox.commits WHERE held.series <> own_series AND at <= applied_through
    RETURNING tx
  ), waiting AS (
    DELETE FROM rollcall_outbox.calls WHERE tx = ANY (ARRAY(SELECT tx FROM old)) RETURNING *
  ), parked AS (
    -- If the cluster is ahead of the database, it may already have received the calls that wait for
    -- a retry in the table `parked`.
    DELETE FROM rollcall_outbox.parked WHERE held.series <> own_series AND held.through <= applied_through
    RETURNING *
  )
  INSERT INTO rollcall_outbox.refused (reason, tx, kind, target, name, data)
    SELECT 'possibly delivered before the database was restored or the cluster lost its cursor',
      tx, kind, target, name, data
    FROM (
      SELECT tx, kind, target, name, data FROM unnest(held.calls) WITH ORDINALITY
        WHERE is_in_doubt AND ordinality > held.settled
      UNION ALL (SELECT tx, kind, target, name, data FROM parked ORDER BY target, scope, id)
      UNION ALL (SELECT tx, kind, target, name, data FROM waiting ORDER BY id)
    ) doubtful WHERE kind IN ('publish', 'notify');

  UPDATE rollcall_outbox.batch
    SET series = own_series, cluster = own_cluster, refill = ARRAY['false', '', ''],
      through = greatest(through, applied_through),
      calls = CASE WHEN is_in_doubt THEN NULL ELSE calls END
    WHERE number = own_number;
END $$;
