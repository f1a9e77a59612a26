//! How owners, privileges and roles are stored.

use std::borrow::Cow;

use bytes::Bytes;
use prost::Message;
use sql_catalog::descriptor::database::{Database, DatabaseId, FIRST_NAME};
use sql_catalog::descriptor::list::List;
use sql_catalog::descriptor::logins::RoleLogin;
use sql_catalog::descriptor::rights::{Grant, Privileges, Rights, Securable, TableRights};
use sql_catalog::descriptor::roles::{
    DatabaseRights, DefaultRights, Membership, Role, RoleOptions, Roles, StoredSetting,
};
use sql_values::error::SqlResult;

use super::logins::{StoredLogins, decode_logins, encode_logins};
use super::pages::{Paged, StoredPages, last_page, write_page};
use super::{decode_message, number_of, numbered};

/// A grant.
#[derive(Clone, Copy, PartialEq, Message)]
struct StoredGrant {
    #[prost(uint32, tag = "1")]
    grantee: u32,
    #[prost(uint32, tag = "2")]
    grantor: u32,
    /// The bits of [`Privileges`].
    #[prost(uint32, tag = "3")]
    privileges: u32,
    #[prost(uint32, tag = "4")]
    options: u32,
}

/// An object's owner and ACL.
#[derive(Clone, PartialEq, Message)]
struct Owned {
    #[prost(uint32, tag = "1")]
    owner: u32,
    /// The ACL is explicit, even if empty.
    #[prost(bool, tag = "2")]
    has_grants: bool,
    #[prost(message, repeated, tag = "3")]
    grants: Vec<StoredGrant>,
}

/// The owner and ACL of a numbered subobject.
#[derive(Clone, PartialEq, Message)]
struct OwnedPart {
    #[prost(uint32, tag = "1")]
    number: u32,
    #[prost(message, optional, tag = "2")]
    rights: Option<Owned>,
}

/// The owner and ACL of a schema or a language.
#[derive(Clone, PartialEq, Message)]
struct OwnedSchema {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, optional, tag = "2")]
    rights: Option<Owned>,
}

/// A relation's owner and ACLs.
#[derive(Clone, PartialEq, Message)]
pub(super) struct OwnedTable {
    #[prost(message, optional, tag = "1")]
    own: Option<Owned>,
    #[prost(message, repeated, tag = "2")]
    parts: Vec<OwnedPart>,
}

/// A role.
#[derive(Clone, PartialEq, Message)]
struct StoredRole {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(bool, tag = "3")]
    superuser: bool,
    #[prost(bool, tag = "4")]
    inherit: bool,
    #[prost(bool, tag = "5")]
    create_role: bool,
    #[prost(bool, tag = "6")]
    create_db: bool,
    #[prost(bool, tag = "7")]
    login: bool,
    #[prost(bool, tag = "8")]
    replication: bool,
    #[prost(bool, tag = "9")]
    bypass_rls: bool,
}

/// A role is a member of another.
#[derive(Clone, Copy, PartialEq, Message)]
struct Member {
    #[prost(uint32, tag = "1")]
    role: u32,
    #[prost(uint32, tag = "2")]
    member: u32,
    #[prost(uint32, tag = "3")]
    grantor: u32,
    #[prost(bool, tag = "4")]
    admin: bool,
}

/// Default privileges for new objects.
#[derive(Clone, PartialEq, Message)]
struct Default {
    #[prost(uint32, tag = "1")]
    role: u32,
    #[prost(string, optional, tag = "2")]
    schema: Option<String>,
    /// Index into [`Securable::ALL`].
    #[prost(uint32, tag = "3")]
    kind: u32,
    #[prost(message, repeated, tag = "4")]
    grants: Vec<StoredGrant>,
}

/// All roles, with their memberships, privileges and settings.
#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredRoles {
    #[prost(message, repeated, tag = "1")]
    roles: Vec<StoredRole>,
    #[prost(message, repeated, tag = "2")]
    members: Vec<Member>,
    #[prost(message, repeated, tag = "3")]
    schemas: Vec<OwnedSchema>,
    #[prost(message, optional, tag = "4")]
    database: Option<Owned>,
    #[prost(message, repeated, tag = "5")]
    defaults: Vec<Default>,
    /// Since version 12: other databases. The three fields above cover only the first. Each is a
    /// [`StoredDatabaseRights`] behind its pages.
    #[prost(bytes = "bytes", repeated, tag = "6")]
    elsewhere: Vec<Bytes>,
    /// Since version 17.
    #[prost(message, repeated, tag = "130")]
    settings: Vec<Setting>,
    #[prost(message, optional, tag = "131")]
    logins: Option<StoredLogins>,
    /// Covers only the first database.
    #[prost(message, repeated, tag = "200")]
    languages: Vec<OwnedSchema>,
}

/// The default of a setting.
#[derive(Clone, PartialEq, Message)]
struct Setting {
    #[prost(uint32, optional, tag = "1")]
    database: Option<u32>,
    #[prost(uint32, optional, tag = "2")]
    role: Option<u32>,
    #[prost(string, tag = "3")]
    name: String,
    #[prost(string, tag = "4")]
    value: String,
}

fn encode_setting(StoredSetting { database, role, name, value }: StoredSetting) -> Setting {
    Setting { database: database.map(|id| id.0), role, name, value }
}

fn decode_setting(Setting { database, role, name, value }: Setting) -> StoredSetting {
    StoredSetting { database: database.map(DatabaseId), role, name, value }
}

/// The privileges of one database. Its lists have the same tags as those of [`StoredRoles`].
#[derive(Clone, PartialEq, Message)]
struct StoredDatabaseRights {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(message, repeated, tag = "3")]
    schemas: Vec<OwnedSchema>,
    #[prost(message, optional, tag = "4")]
    database: Option<Owned>,
    #[prost(message, repeated, tag = "5")]
    defaults: Vec<Default>,
    #[prost(message, repeated, tag = "200")]
    languages: Vec<OwnedSchema>,
}

fn encode_grants(grants: &[Grant]) -> Vec<StoredGrant> {
    let given = |grant: &Grant| StoredGrant {
        grantee: grant.grantee,
        grantor: grant.grantor,
        privileges: grant.privileges.bits(),
        options: grant.options.bits(),
    };
    grants.iter().map(given).collect()
}

fn decode_grants(given: Vec<StoredGrant>) -> Vec<Grant> {
    let grant = |given: StoredGrant| Grant {
        grantee: given.grantee,
        grantor: given.grantor,
        privileges: Privileges::of_bits(given.privileges),
        options: Privileges::of_bits(given.options),
    };
    given.into_iter().map(grant).collect()
}

fn encode_rights(rights: &Rights) -> Owned {
    Owned {
        owner: rights.owner,
        has_grants: rights.grants.is_some(),
        grants: encode_grants(rights.grants.as_deref().unwrap_or_default()),
    }
}

fn decode_rights(owned: Option<Owned>) -> Rights {
    match owned {
        None => Rights::default(),
        Some(owned) => Rights {
            owner: owned.owner,
            grants: owned.has_grants.then(|| decode_grants(owned.grants)),
        },
    }
}

/// Encodes `rights`, or returns `None` for the defaults.
pub(super) fn encode_table_rights(rights: &TableRights) -> Option<OwnedTable> {
    let part = |(number, rights): (&u32, &Rights)| OwnedPart {
        number: *number,
        rights: Some(encode_rights(rights)),
    };
    (*rights != TableRights::default()).then(|| OwnedTable {
        own: Some(encode_rights(&rights.own)),
        parts: rights.parts.iter().map(part).collect(),
    })
}

pub(super) fn decode_table_rights(owned: Option<OwnedTable>) -> TableRights {
    let Some(owned) = owned else { return TableRights::default() };
    let parts = owned.parts.into_iter().map(|part| (part.number, decode_rights(part.rights)));
    TableRights { own: decode_rights(owned.own), parts: parts.collect() }
}

fn encode_role(role: &Role) -> StoredRole {
    StoredRole {
        oid: role.oid,
        name: role.name.clone(),
        superuser: role.options.superuser,
        inherit: role.options.inherit,
        create_role: role.options.create_role,
        create_db: role.options.create_db,
        login: role.options.login,
        replication: role.options.replication,
        bypass_rls: role.options.bypass_rls,
    }
}

fn decode_role(person: StoredRole) -> Role {
    Role {
        oid: person.oid,
        name: person.name,
        options: RoleOptions {
            superuser: person.superuser,
            inherit: person.inherit,
            create_role: person.create_role,
            create_db: person.create_db,
            login: person.login,
            replication: person.replication,
            bypass_rls: person.bypass_rls,
        },
    }
}

fn encode_member(known: &Membership) -> Member {
    Member { role: known.role, member: known.member, grantor: known.grantor, admin: known.admin }
}

fn decode_member(known: Member) -> Membership {
    Membership {
        role: known.role,
        member: known.member,
        grantor: known.grantor,
        admin: known.admin,
    }
}

/// A descriptor with only a page of one of the roles' lists.
#[derive(Clone, PartialEq, Message)]
struct RolesPage {
    #[prost(message, required, tag = "81")]
    all: StoredRoles,
}

static ROLES: Paged<Role> = Paged::new(3, |roles| {
    let roles = roles.iter().map(encode_role).collect();
    RolesPage { all: StoredRoles { roles, ..StoredRoles::default() } }.encode_to_vec()
});

static MEMBERS: Paged<Membership> = Paged::new(4, |members| {
    let members = members.iter().map(encode_member).collect();
    RolesPage { all: StoredRoles { members, ..StoredRoles::default() } }.encode_to_vec()
});

static LOGINS: Paged<(u32, RoleLogin)> = Paged::new(5, |logins| {
    let logins = Some(StoredLogins::of_roles(logins));
    RolesPage { all: StoredRoles { logins, ..StoredRoles::default() } }.encode_to_vec()
});

static SETTINGS: Paged<StoredSetting> = Paged::new(6, |settings| {
    let settings = settings.iter().cloned().map(encode_setting).collect();
    RolesPage { all: StoredRoles { settings, ..StoredRoles::default() } }.encode_to_vec()
});

static SCHEMAS: Paged<(String, Rights)> = Paged::new(7, |schemas| {
    let schemas = schemas.iter().map(|(name, rights)| encode_schema((name, rights))).collect();
    StoredDatabaseRights { schemas, ..StoredDatabaseRights::default() }.encode_to_vec()
});

static DEFAULTS: Paged<DefaultRights> = Paged::new(8, |defaults| {
    let defaults = defaults.iter().map(encode_default).collect();
    StoredDatabaseRights { defaults, ..StoredDatabaseRights::default() }.encode_to_vec()
});

/// The number of the page that is a [`FirstDatabasePages`].
const FIRST_DATABASE: u32 = 9;

/// A descriptor with only the pages of the first database's schemas and default privileges.
#[derive(Clone, PartialEq, Message)]
struct FirstDatabasePages {
    #[prost(bytes = "bytes", tag = "81")]
    pages: Bytes,
}

fn encode_schema((name, rights): (&String, &Rights)) -> OwnedSchema {
    OwnedSchema { name: name.clone(), rights: Some(encode_rights(rights)) }
}

fn decode_schema(schema: OwnedSchema) -> (String, Rights) {
    (schema.name, decode_rights(schema.rights))
}

fn encode_default(known: &DefaultRights) -> Default {
    Default {
        role: known.role,
        schema: known.schema.clone(),
        kind: number_of(&Securable::ALL, &known.kind),
        grants: encode_grants(&known.grants),
    }
}

fn decode_default(known: Default) -> SqlResult<DefaultRights> {
    Ok(DefaultRights {
        role: known.role,
        schema: known.schema,
        kind: numbered(&Securable::ALL, known.kind)?,
        grants: decode_grants(known.grants),
    })
}

/// Encodes the pages of one database's lists.
fn database_pages(schemas: &List<(String, Rights)>, defaults: &List<DefaultRights>) -> Vec<u8> {
    let mut out = Vec::new();
    SCHEMAS.write(schemas, &mut out);
    DEFAULTS.write(defaults, &mut out);
    out
}

/// Encodes one database's privileges, without the [`database_pages`].
fn encode_database(id: DatabaseId, rights: &DatabaseRights) -> StoredDatabaseRights {
    let schemas = last_page(&rights.schemas).iter();
    StoredDatabaseRights {
        id: id.0,
        schemas: schemas.map(|(name, rights)| encode_schema((name, rights))).collect(),
        database: Some(encode_rights(&rights.database)),
        defaults: last_page(&rights.defaults).iter().map(encode_default).collect(),
        languages: rights.languages.iter().map(encode_schema).collect(),
    }
}

fn decode_database(
    stored: StoredDatabaseRights,
    mut pages: StoredPages<'_>,
) -> SqlResult<DatabaseRights> {
    let mut rights = DatabaseRights {
        schemas: stored.schemas.into_iter().map(decode_schema).collect(),
        database: decode_rights(stored.database),
        languages: stored.languages.into_iter().map(decode_schema).collect(),
        defaults: stored.defaults.into_iter().map(decode_default).collect::<SqlResult<_>>()?,
    };
    let decode = |page: &[u8]| decode_message::<StoredDatabaseRights>(page);
    SCHEMAS.read(&mut pages, &mut rights.schemas, &[], |page| {
        Ok(decode(page)?.schemas.into_iter().map(decode_schema).collect())
    })?;
    DEFAULTS.read(&mut pages, &mut rights.defaults, &[], |page| {
        decode(page)?.defaults.into_iter().map(decode_default).collect()
    })?;
    pages.finish().map(|()| rights)
}

/// Returns the roles as they are stored: with the first database as the current one.
fn from_first(roles: &Roles) -> Cow<'_, Roles> {
    match roles.here {
        DatabaseId::FIRST => Cow::Borrowed(roles),
        _ => Cow::Owned(roles.seen_from(&Database::new(DatabaseId::FIRST, FIRST_NAME))),
    }
}

/// Appends the pages that [`encode_roles`] leaves out.
pub(super) fn write_role_pages(roles: &Roles, out: &mut Vec<u8>) {
    let roles = from_first(roles);
    ROLES.write(&roles.roles, out);
    MEMBERS.write(&roles.members, out);
    LOGINS.write(&roles.logins.roles.0, out);
    SETTINGS.write(&roles.settings, out);
    let pages = Bytes::from(database_pages(&roles.schemas, &roles.defaults));
    if !pages.is_empty() {
        write_page(FIRST_DATABASE, &FirstDatabasePages { pages }.encode_to_vec(), out);
    }
}

fn read_role_pages(roles: &mut Roles, pages: &mut StoredPages<'_>) -> SqlResult<()> {
    let decode = |page: &[u8]| decode_message::<RolesPage>(page).map(|page| page.all);
    ROLES.read(pages, &mut roles.roles, &[], |page| {
        Ok(decode(page)?.roles.into_iter().map(decode_role).collect())
    })?;
    MEMBERS.read(pages, &mut roles.members, &[], |page| {
        Ok(decode(page)?.members.into_iter().map(decode_member).collect())
    })?;
    LOGINS.read(pages, &mut roles.logins.roles.0, &[], |page| {
        Ok(decode_logins(decode(page)?.logins.unwrap_or_default()).roles.0.into_iter().collect())
    })?;
    SETTINGS.read(pages, &mut roles.settings, &[], |page| {
        Ok(decode(page)?.settings.into_iter().map(decode_setting).collect())
    })
}

pub(super) fn encode_roles(roles: &Roles) -> StoredRoles {
    let elsewhere = |(id, there): (&DatabaseId, &DatabaseRights)| {
        let mut stored = database_pages(&there.schemas, &there.defaults);
        stored.extend(encode_database(*id, there).encode_to_vec());
        Bytes::from(stored)
    };
    let roles = from_first(roles);
    let StoredDatabaseRights { id: _, schemas, database, defaults, languages } =
        encode_database(DatabaseId::FIRST, &roles.rights_here());
    StoredRoles {
        roles: last_page(&roles.roles).iter().map(encode_role).collect(),
        members: last_page(&roles.members).iter().map(encode_member).collect(),
        schemas,
        database,
        defaults,
        elsewhere: roles.elsewhere.iter().map(elsewhere).collect(),
        settings: last_page(&roles.settings).iter().cloned().map(encode_setting).collect(),
        logins: encode_logins(&roles.logins),
        languages,
    }
}

pub(super) fn decode_roles(stored: StoredRoles, pages: &mut StoredPages<'_>) -> SqlResult<Roles> {
    let elsewhere = |there: &Bytes| {
        let mut message = &there[..];
        let pages = StoredPages::take(&mut message)?;
        let there: StoredDatabaseRights = decode_message(message)?;
        Ok((DatabaseId(there.id), decode_database(there, pages)?))
    };
    let first = StoredDatabaseRights {
        id: DatabaseId::FIRST.0,
        schemas: stored.schemas,
        database: stored.database,
        defaults: stored.defaults,
        languages: stored.languages,
    };
    let own: FirstDatabasePages = decode_message(pages.take_only(FIRST_DATABASE).unwrap_or(&[]))?;
    let DatabaseRights { schemas, database, defaults, languages } =
        decode_database(first, StoredPages::take(&mut &own.pages[..])?)?;
    let mut roles = Roles {
        here: DatabaseId::FIRST,
        settings: stored.settings.into_iter().map(decode_setting).collect(),
        logins: stored.logins.map(decode_logins).unwrap_or_default(),
        elsewhere: stored.elsewhere.iter().map(elsewhere).collect::<SqlResult<_>>()?,
        roles: stored.roles.into_iter().map(decode_role).collect(),
        members: stored.members.into_iter().map(decode_member).collect(),
        schemas,
        database,
        languages,
        defaults,
    };
    read_role_pages(&mut roles, pages)?;
    Ok(roles)
}
