//! `--status`, which works beside a running command.

use crate::connection::Connection;
use crate::state::{Phase, State, copies};
use crate::text::print;
use crate::{read_only, slot, tables};

pub(crate) async fn show(
    source: &mut Connection,
    target: &mut Connection,
    state: &State,
) -> anyhow::Result<()> {
    let name = state.name();
    print(&format!("Phase: {}", state.phase.name()));
    if !state.scope.0.is_empty() {
        print(&format!("Excluded: {}", state.scope.shown()));
    }
    for server in [&mut *source, &mut *target] {
        if read_only::marker(server).await?.is_some() {
            print(&format!("The {} is read-only.", server.name));
        }
    }
    if let Some(size) = slot::retained(source, &name).await? {
        print(&format!("The source's slot {name} retains {size} of WAL."));
    }
    if (Phase::Schema..=Phase::Pause).contains(&state.phase) {
        print(&format!("Behind by {} of WAL.", slot::lag(source, state.position).await?));
        let copies = copies(target).await?;
        for table in tables::read(source, &state.scope).await? {
            let progress = match copies.get(&table.oid) {
                Some((_, rows)) => format!("copied with {rows} rows"),
                None if table.is_logged => {
                    format!("not copied, about {} rows", table.estimated_rows)
                }
                None => "unlogged, copied at the cutover".to_owned(),
            };
            print(&format!("{}: {progress}", table.shown()));
        }
    }
    if state.has_fallback && state.phase == Phase::Done {
        let sql = format!("SELECT active FROM pg_replication_slots WHERE slot_name = '{name}'");
        print(match target.column(&sql).await? == ["t"] {
            true => "The source follows Meridian.",
            false => "The source is not following Meridian. Its log says why.",
        });
    }
    Ok(())
}
