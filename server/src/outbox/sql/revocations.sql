-- The token revocations that the cluster has not applied yet. They stay outside the batches of
-- other calls, so that a revocation never waits behind a blocked call, and is not discarded with a
-- batch after a restore. A relay of schema version 1 does not know this table, and leaves its rows
-- for an upgraded relay.
DO $$ BEGIN
  IF to_regclass('rollcall_outbox.revocations') IS NOT NULL THEN
    RETURN;
  END IF;

  CREATE TABLE rollcall_outbox.revocations (
    id bigint PRIMARY KEY DEFAULT nextval('rollcall_outbox.numbers'),
    subject text NOT NULL,
    at timestamptz NOT NULL DEFAULT clock_timestamp(),
    retry_at timestamptz NOT NULL DEFAULT '-infinity',
    -- Why the cluster has refused the last attempt.
    reason text
  );
  CREATE INDEX revocation_order ON rollcall_outbox.revocations (retry_at, id);
END $$;

-- The application calls this to revoke a subject's tokens.
CREATE OR REPLACE FUNCTION rollcall_outbox.revoke(subject text)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  PERFORM rollcall_outbox.enqueue(current_user, 'revoke' COLLATE "C", subject, NULL, NULL);
END $$;

CREATE OR REPLACE FUNCTION rollcall_outbox.must_revoke() RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN EXISTS (SELECT FROM rollcall_outbox.revocations WHERE retry_at <= now());
END $$;

-- Raises an error unless `own_term` is still the stored term, the random number that identifies the current relay.
-- Requests that do not change the batch call this instead of the function `hold`, which also locks the batch's row, so
-- that they need not wait for that lock.
CREATE OR REPLACE FUNCTION rollcall_outbox.check_term(own_term bigint)
RETURNS void LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
BEGIN
  IF (SELECT term FROM rollcall_outbox.batch ORDER BY number DESC LIMIT 1) IS DISTINCT FROM own_term THEN
    RAISE 'another relay has started, or the database was restored';
  END IF;
END $$;

-- A part of the outbox's status: why the oldest revocation is not applied yet, if it is more than
-- 5 s old.
CREATE OR REPLACE FUNCTION rollcall_outbox.revocation_report() RETURNS text LANGUAGE sql AS $$
  SELECT concat('the revocation of ', subject, ' waits',
    coalesce(', because ' || reason, ' for a leader of 2.1 or later'))
  FROM (SELECT * FROM rollcall_outbox.revocations ORDER BY id LIMIT 1) oldest
  WHERE at < clock_timestamp() - interval '5 s';
$$;
