//! Reads a transaction, and notes the unknown fields of its operations. `put` and `delete` have guards that operations
//! lack, so a `version` or a `fence` there is a likely mistake, which must not end in an unguarded write.

use serde::{Deserialize, Deserializer};

use super::{Condition, Fence, UnknownFields, messages};

#[derive(Deserialize)]
struct Txn {
    #[serde(rename = "if", default)]
    conditions: Vec<Condition>,
    #[serde(default)]
    then: Vec<Operation>,
    #[serde(rename = "else", default)]
    otherwise: Vec<Operation>,
    fence: Option<Fence>,
    #[serde(flatten)]
    unknown: UnknownFields,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Operation {
    Get { key: String },
    Put(Put),
    Delete(Delete),
}

#[derive(Deserialize)]
struct Put {
    key: String,
    value: String,
    lease: Option<u64>,
    #[serde(flatten)]
    unknown: UnknownFields,
}

#[derive(Deserialize)]
struct Delete {
    key: String,
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl<'de> Deserialize<'de> for messages::Txn {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // This is the private `Txn` above, whose puts and deletes keep their unknown fields. `all` collects them.
        let Txn { conditions, then, otherwise, fence, unknown: mut all } = Txn::deserialize(deserializer)?;
        let mut convert = |operation| match operation {
            Operation::Get { key } => messages::Operation::Get { key },
            Operation::Put(Put { key, value, lease, unknown }) => {
                all.add_nested("put", unknown);
                messages::Operation::Put { key, value, lease }
            }
            Operation::Delete(Delete { key, unknown }) => {
                all.add_nested("delete", unknown);
                messages::Operation::Delete { key }
            }
        };
        let then = then.into_iter().map(&mut convert).collect();
        let otherwise = otherwise.into_iter().map(&mut convert).collect();
        Ok(Self { conditions, then, otherwise, fence, unknown: all })
    }
}
