/** The status of one server and its view of the cluster. */
export interface Status {
  node: number;
  /** The id of the cluster incarnation, or "" if the server does not know it yet. */
  cluster: string;
  /** A blank server has no state yet and waits for admission. */
  role: "leader" | "follower" | "candidate" | "blank";
  leader: number | null;
  /** The leadership epoch. */
  epoch: number;
  /** Whether the server can currently serve reads locally. */
  readable: boolean;
  /** The index of the last log entry that the server knows to be committed. */
  commit: number;
  revision: number;
  /** All servers as seen by this one. Unknown fields are omitted. */
  members: {
    node: number;
    url: ServerUrl;
    /** Whether the responding server can reach this member. */
    state: "up" | "down";
    role?: "leader" | "follower" | "candidate" | "blank";
    epoch?: number;
    /** Replication lag in log entries. */
    lag?: number;
    /** True while the member is some seconds behind the leader. */
    catching_up?: boolean;
    /** True while the member refuses new clients and is about to exit. */
    draining?: boolean;
    /** The number of client connections. `polling_links` of them use the HTTP fallback. */
    links?: number;
    polling_links?: number;
    version?: string;
    /** The server's own host and port, if several share its `url`. */
    address?: string;
    /** Recent mean times in microseconds. Only for operators. A gateway reports only its own. */
    latency?: {
      round_trips?: { node: number; us: number }[];
      sync_us?: number;
      archive_us?: number;
      store_us?: number;
    };
  }[];
  /** Milliseconds until shutdown, if the server is draining. */
  ends_in_ms?: number;
  /** The faults of the archive, if there are any. */
  archive_faults?: { code: string; message: string }[];
  /** The other lasting conditions that refuse the writes of many users, if there are any. */
  write_faults?: { code: string; message: string }[];
  /** The problems that refuse no writes, if there are any. Only for operators. */
  warnings?: { code: string; message: string }[];
  /** On a gateway, the pending switch to a newer storage format. Only for operators. */
  format_switch?: {
    from: number;
    to: number;
    waiting_for: { running: boolean; node?: number; version?: string; urls?: string[]; until_ms?: number }[];
    waiting_for_store: boolean;
    until_ms?: number;
  };
  /** This field and the following ones may be omitted for clients that are not operators. */
  version?: string;
  uptime_ms?: number;
  /** The age of the newest periodic backup, if there is one. */
  backup_age_ms?: number;
  connections?: number;
  sessions?: number;
  registrations?: number;
  users?: number;
  subscriptions?: number;
}

export interface Welcome {
  node: number;
  client: string;
  version: number;
  cluster: string;
  session: number;
  resumed: boolean;
  next_id: number;
  observed: { ip: string; port: number };
  leader: number | null;
  members: { node: number; url: ServerUrl }[];
  limits: {
    window: number;
    message_bytes: number;
    usernames: number;
    sequence_count: number;
    meta_bytes: number;
    subscriptions: number;
    devices: number;
  };
  session_grace_ms: number;
  heartbeat_ms: number;
  /** The heartbeat interval of standby connections. */
  standby_heartbeat_ms?: number;
  /** This client's permissions, as username patterns. */
  rights?: {
    register: string[];
    look_up: string[];
    watch: string[];
    numbers: boolean;
    admin: boolean;
    publish?: string[];
    publish_users?: string[];
    rooms?: string[];
    revoke?: boolean;
    revoke_users?: string[];
    metrics?: boolean;
    send?: string[];
    edit?: string[];
    react?: string[];
    write?: Record<string, string[]>;
    /** Further rooms, which `rooms` does not repeat. */
    room_groups?: { rooms: string[]; send?: boolean; edit?: boolean; react?: boolean; write?: string[] }[];
  };
  /** The optional features that the whole cluster supports. */
  features?: string[];
  /** The subject of the token. */
  subject?: string;
  /** Only with a signed token. */
  token_expires_in_ms?: number;
  /** The limit on messages by which the client paces state writes. It is absent for the default of 50 a second. */
  session_messages_s?: number;
  /** Whether the server accepts a closing page's last requests over HTTP. */
  one_shot?: boolean;
  /** How many of `members` the client connects to. Only gateways send it. */
  max_connections?: number;
  /** Whether many clients were connecting to this server, so that standby connections wait. */
  busy?: boolean;
  /** The oldest earlier session of this client whose write results the cluster has kept. */
  results_since?: number;
}
