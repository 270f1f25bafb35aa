CREATE TABLE IF NOT EXISTS users (
    name TEXT PRIMARY KEY,
    password_hash TEXT NOT NULL
);

CREATE TABLE IF NOT EXISTS rooms (
    id TEXT PRIMARY KEY, -- the room's name in Rollcall
    title TEXT NOT NULL,
    owner TEXT NOT NULL REFERENCES users
);

CREATE TABLE IF NOT EXISTS members (
    user TEXT NOT NULL REFERENCES users,
    room TEXT NOT NULL REFERENCES rooms,
    PRIMARY KEY (user, room)
);

CREATE TABLE IF NOT EXISTS mutes (
    user TEXT NOT NULL REFERENCES users,
    room TEXT NOT NULL REFERENCES rooms,
    PRIMARY KEY (user, room)
);

-- Each room as one of its members sees it. A direct conversation's title is the other member's name.
CREATE VIEW IF NOT EXISTS memberships AS
SELECT
    user, id, owner, rooms.rowid AS position, id GLOB 'direct.*' AS direct,
    (user, id) IN (SELECT user, room FROM mutes) AS muted,
    coalesce(nullif(title, ''), (SELECT user FROM members WHERE room = id AND user != own.user)) AS title
FROM rooms JOIN members AS own ON own.room = id;

CREATE TABLE IF NOT EXISTS archive (
    cluster TEXT NOT NULL,
    revision INTEGER NOT NULL,
    room TEXT NOT NULL,
    message TEXT NOT NULL, -- the webhook event, as JSON
    PRIMARY KEY (cluster, revision) -- webhooks are delivered at least once
);
