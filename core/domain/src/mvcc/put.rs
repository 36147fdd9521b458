//! Put: a new version of one key.

use crate::command::Put;
use crate::kv::version::Fields;
use crate::lease::Leases;
use crate::{Fault, KeyValue, Rejection, Version, View};

use super::Writer;

/// Checks the put, then writes it. Returns the previous version if the put asks for it.
pub fn apply<V: View>(
    writer: &mut Writer<'_, '_, V>,
    leases: &Leases,
    put: Put,
) -> Result<Result<Option<KeyValue>, Rejection>, Fault> {
    match check(writer.view(), leases, &put)? {
        Ok(()) => write(writer, put).map(Ok),
        Err(rejection) => {
            // For etcd's metrics, the lookup that found no key counts as a read.
            writer.tally().previous_reads += u32::from(rejection == Rejection::KeyNotFound);
            Ok(Err(rejection))
        }
    }
}

/// Whether the request needs the version that it replaces.
pub fn reads_previous(put: &Put) -> bool {
    put.prev_kv || put.ignore_value || put.ignore_lease
}

/// Refuses a put with a lease that does not exist, and a put that keeps the value or the lease of a
/// key that does not exist.
pub fn check(view: &impl View, leases: &Leases, put: &Put) -> Result<Result<(), Rejection>, Fault> {
    if put.lease != 0 && !leases.is_alive(put.lease) {
        return Ok(Err(Rejection::LeaseNotFound(put.lease)));
    }
    if (put.ignore_value || put.ignore_lease) && view.live(&put.key)?.is_none() {
        return Ok(Err(Rejection::KeyNotFound));
    }
    Ok(Ok(()))
}

/// Writes a put that was checked. Returns the previous version if the put asks for it.
pub fn write<V: View>(writer: &mut Writer<'_, '_, V>, put: Put) -> Result<Option<KeyValue>, Fault> {
    writer.tally().puts += 1;
    writer.tally().previous_reads += u32::from(reads_previous(&put));
    let old = writer.view().live(&put.key)?;
    let old_with_value = match &old {
        // The new version reuses the old value. A large value is stored apart from its row, so it
        // may have to be read first.
        Some(version) if put.ignore_value => Some(writer.view().whole(version.clone())?),
        _ => None,
    };
    let previous = if put.prev_kv { old.clone() } else { None };
    let value: &[u8] = match &old_with_value {
        Some(version) => version.fields().value,
        None => &put.value,
    };
    // For a new key, all these fields are 0.
    let Fields { create, version, lease, .. } =
        old.as_ref().map(Version::fields).unwrap_or_default();
    let lease = if put.ignore_lease { lease } else { put.lease };
    writer.set(put.key.clone(), old, |at| {
        let create = if version == 0 { at.main } else { create };
        Version::encode(create, at, version + 1, value, lease)
    })?;
    Ok(previous.map(|version| KeyValue { key: put.key, version }))
}
