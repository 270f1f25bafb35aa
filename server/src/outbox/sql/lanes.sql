-- A lane is a queue of calls that cannot be applied yet, and of the later calls that must not
-- overtake them. This appends each arriving call to its target's lane, if there is one. It returns
-- the other calls, and the first calls of the lanes that are due for a retry. With `of_rooms` it
-- handles the lanes that hold back all of a room's calls, and otherwise those that hold back only
-- messages.
CREATE OR REPLACE FUNCTION rollcall_outbox.pass(arrived rollcall_outbox.parked[], of_rooms boolean)
RETURNS rollcall_outbox.parked[] LANGUAGE plpgsql AS $$
DECLARE passed rollcall_outbox.parked[];
BEGIN
  WITH sorted AS MATERIALIZED (
    SELECT *, (
      SELECT l.scope FROM rollcall_outbox.lanes l WHERE l.target = a.target
        AND l.scope = CASE WHEN NOT of_rooms THEN a.kind WHEN a.kind <> 'notify' THEN 'room' END
    ) AS lane FROM unnest(arrived) WITH ORDINALITY a
  ), appended AS (
    INSERT INTO rollcall_outbox.parked
      SELECT target, lane, nextval('rollcall_outbox.numbers'), tx, kind, name, data, is_split,
        coalesce(parked_at, clock_timestamp()), committed_us
      FROM sorted WHERE lane IS NOT NULL ORDER BY ordinality
  )
  SELECT array_agg(ROW(target, scope, id, tx, kind, name, data, is_split, parked_at,
    committed_us)::rollcall_outbox.parked ORDER BY ordinality) INTO passed FROM sorted WHERE lane IS NULL;

  -- Calls released from a room's queue (lane) are older than the new calls, and so go first.
  -- Messages released from a queue of messages go last, because the new calls may include state
  -- changes of the same transaction, which must be delivered before its messages.
  RETURN CASE WHEN of_rooms THEN rollcall_outbox.release(true) || passed ELSE passed || rollcall_outbox.release(false) END;
END $$;

-- Removes and returns the first calls of each lane (a queue of calls that could not be applied yet)
-- that is due for a retry. Together they are at most about the size of a batch.
CREATE OR REPLACE FUNCTION rollcall_outbox.release(of_rooms boolean)
RETURNS rollcall_outbox.parked[] LANGUAGE plpgsql AS $$
DECLARE
  lane rollcall_outbox.lanes;
  next record;
  released rollcall_outbox.parked[];
  ids bigint[];
  last_tx xid8;
  -- `batch_share` is the size of the released calls as a fraction of a full batch. `commit_share`
  -- is the size of the current transaction's calls as a fraction of the largest Rollcall commit.
  batch_share float := 0;
  commit_share float;
BEGIN
  FOR lane IN
    SELECT * FROM rollcall_outbox.lanes WHERE retry_at <= clock_timestamp() AND (scope = 'room') = of_rooms
    ORDER BY retry_at LIMIT 200
  LOOP
    EXIT WHEN batch_share >= 1;
    -- A room can have two queues (lanes) of waiting calls: one for messages only, and one for all
    -- its calls. Postpone the first while the second has calls. Otherwise a message could be
    -- delivered before the state changes that its transaction made.
    IF lane.scope = 'publish' AND EXISTS (SELECT FROM rollcall_outbox.parked WHERE target = lane.target AND scope = 'room') THEN
      UPDATE rollcall_outbox.lanes SET retry_at = clock_timestamp() + interval '1 s'
        WHERE target = lane.target AND scope = lane.scope;
      CONTINUE;
    END IF;

    ids := '{}';
    last_tx := NULL;

    FOR next IN
      SELECT id, tx, is_split, coalesce(octet_length(data), 0) AS bytes, parked_at FROM rollcall_outbox.parked
      WHERE target = lane.target AND scope = lane.scope ORDER BY id
    LOOP
      lane.since := next.parked_at;
      IF next.tx = last_tx IS NOT TRUE THEN
        commit_share := 0;
      END IF;
      -- Stop after one transaction if the last attempt at this queue (lane) failed, and stop once
      -- the batch is full. Do not stop within a transaction, because its calls should be applied
      -- atomically, unless it is too large for one Rollcall commit anyway.
      EXIT WHEN ids <> '{}' AND (lane.is_blocked OR batch_share >= 1)
        AND (commit_share = 0 OR commit_share > 2 OR next.is_split);

      ids := ids || next.id;
      last_tx := next.tx;
      batch_share := batch_share + greatest(1 / 4000.0, next.bytes / 2097152.0);
      commit_share := commit_share + greatest(1 / 1250.0, next.bytes / 262144.0);
    END LOOP;

    WITH removed AS (
      DELETE FROM rollcall_outbox.parked p WHERE target = lane.target AND scope = lane.scope AND id = ANY (ids)
      RETURNING id, p
    )
    SELECT released || array_agg(p ORDER BY id) INTO released FROM removed;
    UPDATE rollcall_outbox.lanes SET is_blocked = false, since = lane.since, retry_at = clock_timestamp()
      WHERE target = lane.target AND scope = lane.scope;
  END LOOP;
  RETURN released;
END $$;

-- Replaces the current batch. It drops as many calls from the start as the argument `first` gives, and applies one of
-- the relay's verdicts to each remaining call. A lane is a queue of calls that wait for a retry.
--
--   {}                                The call stays.
--   {"splits"}                        It stays, and need not share a commit with its transaction.
--   {"reason", "lane"}                It goes to the front of a lane, whose calls are all later.
--   {"reason", "bytes", "deletes"}    It is refused. A deletion may take the place of a set.
--
-- The amended batch gets the next batch number. If the database later loses this amendment after the cluster has
-- applied calls from it, a relay detects that from the numbers.
CREATE OR REPLACE FUNCTION rollcall_outbox.amend(own_term bigint, own_number bigint, first integer, verdicts json)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  held rollcall_outbox.batch := rollcall_outbox.hold(own_term, own_number);
  -- The pause before calls that have to wait are tried again. Each retry delays the other rooms a
  -- little, so the pause grows from 1 s to 5 s with the number of queues (lanes) of such calls, and
  -- with the number of retried calls in this batch.
  lane_count integer := (SELECT count(*) FROM (SELECT FROM rollcall_outbox.lanes LIMIT 2500) l);
  retried_count integer := (SELECT count(at) FROM unnest(held.parked_at) at);
  pause interval := least(5000, greatest(1000, 2 * lane_count, 4 * retried_count)) * interval '1 ms';
BEGIN
  WITH rest AS MATERIALIZED (
    SELECT *, reason IS NOT NULL AND lane IS NULL AS is_refused FROM ROWS FROM (
      unnest(held.calls[first + 1 :]), unnest(held.parked_at[first + 1 :]), unnest(held.committed_us[first + 1 :]),
      json_to_recordset(verdicts) AS (reason text, lane text, bytes integer, deletes boolean, splits boolean)
    ) WITH ORDINALITY r (tx, kind, target, name, data, is_split, parked_at, committed_us)
  ), refusals AS (
    -- A call without a transaction was generated by the outbox itself, to send a key's current
    -- value again. It is not listed in `refused`, because the application made no such call.
    INSERT INTO rollcall_outbox.refused (reason, tx, kind, target, name, data)
      SELECT reason, tx, kind, target, name, data FROM rest WHERE is_refused AND tx IS NOT NULL ORDER BY ordinality
  ), missed AS (
    INSERT INTO rollcall_outbox.missing
      SELECT target, name, reason, bytes FROM (
        SELECT DISTINCT ON (target COLLATE "C", name COLLATE "C") target, name, kind, reason, bytes, is_refused
        FROM rest WHERE kind IN ('set', 'delete') ORDER BY target COLLATE "C", name COLLATE "C", ordinality DESC
      ) latest WHERE is_refused AND kind = 'set'
      ON CONFLICT (room, key) DO UPDATE SET reason = excluded.reason, bytes = excluded.bytes, is_due = false
  ), waiting AS MATERIALIZED (
    -- A message that must wait again may have just been taken from its target's queue (lane) of messages. If that queue
    -- still has waiting messages, the message returns to it, even if the relay's verdict names another queue. That
    -- keeps the message ahead of the later ones.
    SELECT *, coalesce(parked_at, clock_timestamp()) AS since, coalesce((
      SELECT l.scope FROM rollcall_outbox.lanes l WHERE l.target = rest.target AND l.scope = rest.kind
        AND EXISTS (SELECT FROM rollcall_outbox.parked p WHERE p.target = l.target AND p.scope = l.scope)
    ), lane) AS scope FROM rest WHERE lane IS NOT NULL
  ), blocked AS (
    INSERT INTO rollcall_outbox.lanes
      SELECT target, scope, min(reason), min(since), clock_timestamp() + pause, true FROM waiting GROUP BY target, scope
      ON CONFLICT (target, scope) DO UPDATE
        SET reason = excluded.reason, since = excluded.since, retry_at = excluded.retry_at, is_blocked = true
  ), prepended AS (
    -- Each negative id is below all earlier ones, which puts the calls at the front of their queue
    -- (lane). A transaction that is too large for one Rollcall commit is flagged as split, so that
    -- the next attempt need not take all of its calls from the queue.
    INSERT INTO rollcall_outbox.parked
      SELECT target, scope, -nextval('rollcall_outbox.numbers'), tx, kind, name, data,
        is_split OR count(*) OVER same > 1250 OR coalesce(sum(octet_length(data)) OVER same, 0) > 262144,
        since, committed_us
      FROM waiting WINDOW same AS (PARTITION BY tx) ORDER BY ordinality DESC
  )
  -- When a key's new value is refused, the key may be deleted instead, so that the room does not
  -- keep the old value. That deletion gets the data 'null' to distinguish it from a deletion by the
  -- application, which would remove the key from the table `missing`.
  SELECT
    array_agg(CASE
      WHEN deletes THEN ROW(tx, 'delete', target, name, 'null', is_split)::rollcall_outbox.call
      ELSE ROW(tx, kind, target, name, data, is_split OR splits IS TRUE)::rollcall_outbox.call
    END ORDER BY ordinality),
    array_agg(parked_at ORDER BY ordinality), array_agg(committed_us ORDER BY ordinality)
  INTO held.calls, held.parked_at, held.committed_us FROM rest WHERE reason IS NULL OR deletes;

  UPDATE rollcall_outbox.batch
    SET number = number + 1, calls = held.calls, parked_at = held.parked_at, committed_us = held.committed_us, settled = 0
    WHERE number = own_number;
END $$;

-- Makes the next batches retry the keys of a room whose values the cluster has refused (the table
-- `missing`), as many as fit into `space` bytes.
CREATE OR REPLACE FUNCTION rollcall_outbox.retry(own_room text, space bigint) RETURNS void LANGUAGE sql AS $$
  UPDATE rollcall_outbox.missing SET is_due = true WHERE room = own_room AND key = ANY (ARRAY(
    SELECT key FROM (
      SELECT key, sum(bytes) OVER (ORDER BY key) AS total FROM (
        SELECT key, bytes FROM rollcall_outbox.missing WHERE room = own_room AND bytes <= space AND NOT is_due
        ORDER BY key LIMIT 10000
      ) candidates
    ) summed WHERE total <= space));
$$;
