//! Uses the public items that this release added to the client and shared crates. A changed type or a removed item
//! stops this file from compiling.

use rollcall_client::{Client, error_reason};
use rollcall_shared::{Code, Error, ErrorCode, KeyPatterns, Rights, RoomGroup};

const _: fn(&Client) -> Option<Rights> = Client::rights;
const _: fn(Rights) -> Option<Vec<String>> = |rights| rights.revoke_users;
const _: fn(Rights) -> Option<bool> = |rights| rights.metrics;
const _: fn(RoomGroup) -> Vec<String> = |group| group.rooms;
const _: fn(KeyPatterns) -> Vec<(String, Vec<String>)> = |patterns| patterns.0;
const _: fn(Error) -> Code = |error| error.code;
const _: ErrorCode = ErrorCode::Overloaded;
const _: &str = error_reason::MEMORY_FULL;
