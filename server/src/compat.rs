//! The released types of this crate that contain released wire types. The server itself does not use them.

use rollcall_shared::json::{Fault, Field, Json, Members, Object};
use rollcall_shared::message::{Health, Status};

/// What `GET /v1/status` answers.
#[derive(Clone, Debug)]
pub struct Checkup {
    /// How the cluster is.
    pub health: Health,
    /// The same in words, with what is missing.
    pub why: String,
    /// What the server says of itself and the others; its fields stand beside those above.
    pub status: Status,
}

impl Json for Checkup {
    fn read(text: &str) -> Result<Self, Fault> {
        let object = Object::read(text)?;
        let (health, why) = (Field::find(&object, "health")?, Field::find(&object, "why")?);
        Ok(Self { health, why, status: Status::from_members(&object)? })
    }

    fn write(&self, out: &mut String) {
        let mut object = Members::new(out);
        self.health.put(&mut object, "health");
        self.why.put(&mut object, "why");
        self.status.add_members(&mut object);
        object.end();
    }
}
