-- Rollcall's transactional outbox, version 2. It can be run again, and needs no superuser.

-- Version 1 of the tables. The checks below are used instead of IF NOT EXISTS, which needs
-- privileges and takes locks even if the object exists.
DO $$ BEGIN
  IF to_regnamespace('rollcall_outbox') IS NULL THEN
    CREATE SCHEMA rollcall_outbox;
  ELSIF to_regclass('rollcall_outbox.owner') IS NOT NULL THEN
    RETURN;
  END IF;

  -- This table has one row. "version" is the oldest schema version that a server may use and still deliver from this
  -- schema. "cluster" is the id of the one cluster that may deliver the calls, and "former" lists the clusters that did
  -- so earlier.
  CREATE TABLE rollcall_outbox.owner (
    version integer PRIMARY KEY,
    cluster text,
    former text[] NOT NULL DEFAULT '{}'
  );

  -- Numbers both calls and commits. With a larger cache, each session would reserve a range, and
  -- the numbers would no longer follow the order of events.
  CREATE SEQUENCE rollcall_outbox.numbers CACHE 1;

  -- The calls that are not in a batch yet. The target is a room or a subject, and the name is an
  -- event or a key.
  CREATE TABLE rollcall_outbox.calls (
    tx xid8 NOT NULL,
    id bigint NOT NULL,
    kind text NOT NULL,
    target text NOT NULL,
    name text,
    data text,
    PRIMARY KEY (tx, id)
  );

  -- The delivery order. Each call gets a position when its transaction commits, and the whole
  -- transaction is delivered at the position of its last call.
  CREATE TABLE rollcall_outbox.commits (
    position bigint PRIMARY KEY,
    tx xid8 NOT NULL,
    call bigint NOT NULL,
    at timestamptz NOT NULL,
    -- Whether an earlier batch had a part of the transaction.
    is_split boolean NOT NULL DEFAULT false
  );

  -- The current value of every key. From this table the relay can send all keys to the cluster again (a refill). A
  -- deleted key keeps its row for 30 days, so that a refill also deletes the key from the cluster.
  CREATE TABLE rollcall_outbox.state (
    room text COLLATE "C",
    key text COLLATE "C",
    value jsonb,
    deleted_at timestamptz,
    PRIMARY KEY (room, key)
  );
  CREATE INDEX tombstones ON rollcall_outbox.state (deleted_at) WHERE deleted_at IS NOT NULL;
  -- The order in which all keys are sent to the cluster again (a refill). Deletions come first, because a full room may
  -- need the space that they free.
  CREATE INDEX refill_order ON rollcall_outbox.state ((deleted_at IS NULL), room, key);

  -- The application's calls that the outbox does not deliver, either because the cluster has refused them, or because
  -- they may already have been delivered before a loss of data. They stay for 7 days.
  CREATE TABLE rollcall_outbox.refused (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    refused_at timestamptz NOT NULL DEFAULT now(),
    reason text NOT NULL,
    tx xid8,
    kind text NOT NULL,
    target text NOT NULL,
    name text,
    data jsonb
  );
  CREATE INDEX refusal_times ON rollcall_outbox.refused (refused_at);

  CREATE TYPE rollcall_outbox.call AS (
    tx xid8, kind text, target text, name text, data text, is_split boolean
  );

  -- This table has one row, with the calls that are being delivered. Each batch changes the primary
  -- key, so that a lookup skips the old row versions that VACUUM must keep while a transaction is
  -- open.
  CREATE TABLE rollcall_outbox.batch (
    number bigint PRIMARY KEY,
    -- A random number that identifies the current relay. Only a relay that knows it may change this
    -- row.
    term bigint NOT NULL DEFAULT 0,
    -- A random number that is also stored in the cluster's record of the delivery progress. The
    -- relay replaces it when that record and this row no longer agree, because one side has lost
    -- data.
    series bigint NOT NULL DEFAULT 0,
    -- The cluster that may have applied the calls.
    cluster text,
    calls rollcall_outbox.call[],
    -- The index in `calls` of the last call that was refused by a server which uses schema version 1. Delivery resumes
    -- after that call.
    settled integer NOT NULL DEFAULT 0,
    -- The earliest commit time in this batch, and the latest commit time in any batch so far.
    since timestamptz,
    through timestamptz NOT NULL DEFAULT 'epoch',
    -- Where the scan of the table `commits` for the next batch starts. Every undelivered transaction that had committed
    -- when `snapshot` was taken has a position of at least `floor`.
    snapshot pg_snapshot,
    floor bigint NOT NULL DEFAULT 0,
    -- While all keys are being sent to the cluster again (a refill), the last entry of the index
    -- `refill_order` that was read. Otherwise NULL.
    refill text[]
  );
  ALTER TABLE rollcall_outbox.batch ALTER calls SET STORAGE EXTERNAL;
END $$;

-- Version 2 of the tables. This upgrade locks no table that the application writes to.
DO $$ BEGIN
  IF to_regclass('rollcall_outbox.lanes') IS NOT NULL THEN
    RETURN;
  END IF;

  -- A column that ends in _us has Unix microseconds.
  ALTER TABLE rollcall_outbox.batch
    -- These arrays run parallel to `calls`: when each call first had to wait in the table `parked`,
    -- and when its transaction committed. They may be shorter than `calls`.
    ADD parked_at timestamptz[],
    ADD committed_us bigint[],
    -- When the relay formed this batch. The time increases with each batch. If the database is restored to this point,
    -- the relay deletes from the cluster the messages of the batches with later times (a sweep).
    ADD taken_us bigint,
    -- For each cluster that owned the outbox earlier, the value of `taken_us` when another cluster
    -- took over.
    ADD departures jsonb,
    -- After a restore, a sweep deletes from the cluster the keys and messages that this database no longer has.
    -- `sweeper` is the cluster whose sweep is running, or was confirmed by an operator. `swept_at` is when the last
    -- sweep ended.
    ADD sweeper text,
    ADD swept_at timestamptz,
    -- Why the relay has stopped delivering until an operator runs `rollcall outbox hand-over`.
    ADD wait_reason text;

  -- The keys and messages that the relay has removed from the cluster, because a restore of this
  -- database had lost them. They stay for 7 days.
  CREATE TABLE rollcall_outbox.removed (
    removed_at timestamptz NOT NULL,
    kind text NOT NULL,
    target text,
    name text,
    data text NOT NULL,
    revision bigint,
    PRIMARY KEY (revision, target)
  );
  CREATE INDEX removal_times ON rollcall_outbox.removed (removed_at);

  -- Parsing a deeply nested value can overflow the stack, so a refused one stays text.
  ALTER TABLE rollcall_outbox.refused ALTER data TYPE text;
  CREATE INDEX refused_messages ON rollcall_outbox.refused (id) WHERE kind IN ('publish', 'notify');

  -- The keys whose current value the cluster does not have, because it was refused.
  CREATE TABLE rollcall_outbox.missing (
    room text COLLATE "C",
    key text COLLATE "C",
    reason text NOT NULL,
    -- The bytes of free space that the key needs in its room. It is NULL if no room could accept the value. It is 0 if
    -- the room may still show the key's old value, which makes the relay retry the key at once.
    bytes integer,
    -- Whether the next batch sets the key again.
    is_due boolean NOT NULL DEFAULT false,
    PRIMARY KEY (room, key)
  );
  CREATE INDEX due_keys ON rollcall_outbox.missing (room, key) WHERE is_due;

  -- Servers of version 1 left the old value of a refused key in its room, so these keys are sent
  -- again.
  INSERT INTO rollcall_outbox.missing
    SELECT target, name, reason, NULL, true FROM rollcall_outbox.refused WHERE kind IN ('set', 'delete')
    ON CONFLICT DO NOTHING;

  -- A lane is a queue of calls that cannot be applied yet, and of the later calls that must not
  -- overtake them. With the scope 'room', all later calls for the room wait. With 'publish' or
  -- 'notify', only the later calls of that kind wait.
  CREATE TABLE rollcall_outbox.lanes (
    target text COLLATE "C",
    scope text COLLATE "C",
    reason text NOT NULL,
    -- Since when the first call in this queue has been waiting.
    since timestamptz NOT NULL,
    retry_at timestamptz NOT NULL,
    -- Whether the last attempt to deliver calls from this queue has failed. The next attempt then takes the calls of
    -- only one transaction from the queue.
    is_blocked boolean NOT NULL,
    PRIMARY KEY (target, scope)
  );
  CREATE INDEX retry_times ON rollcall_outbox.lanes (retry_at);

  -- The calls that wait in the queues that the table `lanes` lists. Each queue is ordered by id.
  CREATE TABLE rollcall_outbox.parked (
    target text COLLATE "C",
    scope text COLLATE "C",
    id bigint,
    tx xid8,
    kind text NOT NULL,
    name text,
    data text,
    is_split boolean NOT NULL,
    parked_at timestamptz NOT NULL,
    committed_us bigint,
    PRIMARY KEY (target, scope, id)
  );

  -- A role can create a value of this type only with its own name, so a function that takes one can
  -- trust who its caller is.
  CREATE DOMAIN rollcall_outbox.caller AS name CHECK (VALUE = current_user);
END $$;

INSERT INTO rollcall_outbox.owner SELECT 1 WHERE NOT EXISTS (SELECT FROM rollcall_outbox.owner);
INSERT INTO rollcall_outbox.batch SELECT 0 WHERE NOT EXISTS (SELECT FROM rollcall_outbox.batch);
