//! The archive with real processes: its storage, its settings and the operator's commands.

mod settings;
mod storage;
