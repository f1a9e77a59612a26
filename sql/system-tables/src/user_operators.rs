//! The rows of user-defined operators in `pg_operator`.

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_catalog::function::{EvalContext, ParamType};
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::{Builder, letter, text, user_objects};

fn operands(routine: &RoutineDescriptor) -> Vec<ParamType> {
    routine.inputs().map(|input| input.ty).collect()
}

pub(super) fn rows(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    let mut groups = user_objects(ctx)?;
    groups.retain(Descriptor::is_operator_group);
    for group in &groups {
        // PostgreSQL creates a placeholder for a related operator that does not exist yet.
        let related = |symbol: &Option<String>, sides: &[ParamType]| {
            let symbol = symbol.as_deref().unwrap_or_default();
            let named =
                groups.iter().filter(|it| it.schema == group.schema && it.routine_name() == symbol);
            let own = named.flat_map(Descriptor::routines).find(|it| operands(it) == sides);
            let mut built_in = ctx.functions.operators(symbol).into_iter();
            let built_in = built_in.find(|it| it.left.iter().chain([&it.right]).eq(sides));
            Datum::Oid(own.map(|it| it.oid).or(built_in.map(|it| it.oid)).unwrap_or(0))
        };
        for routine in group.routines() {
            let Some(operator) = &routine.operator else { continue };
            let sides = operands(routine);
            let exchanged: Vec<ParamType> = sides.iter().rev().copied().collect();
            let side =
                |from_right: usize| Datum::Oid(exchanged.get(from_right).map_or(0, |it| it.oid()));
            let schema = rows.schema_of(group);
            rows.add(&[
                ("oid", Datum::Oid(routine.oid)),
                ("oprname", text(group.routine_name())),
                ("oprnamespace", schema),
                ("oprowner", Datum::Oid(group.rights.of_routine(routine.oid).owner)),
                ("oprkind", letter(if sides.len() == 2 { 'b' } else { 'l' })),
                ("oprcanmerge", Datum::Bool(operator.merges)),
                ("oprcanhash", Datum::Bool(operator.hashes)),
                ("oprleft", side(1)),
                ("oprright", side(0)),
                ("oprresult", Datum::Oid(routine.result.oid())),
                ("oprcom", related(&operator.commutator, &exchanged)),
                ("oprnegate", related(&operator.negator, &sides)),
                ("oprcode", Datum::Oid(operator.function.oid)),
            ]);
        }
    }
    Ok(())
}
