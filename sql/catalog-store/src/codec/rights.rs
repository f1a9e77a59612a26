//! How owners, privileges and roles are stored.

use std::borrow::Cow;

use prost::Message;
use sql_catalog::descriptor::database::{Database, DatabaseId, FIRST_NAME};
use sql_catalog::descriptor::logins::RoleLogin;
use sql_catalog::descriptor::rights::{Grant, Privileges, Rights, Securable, TableRights};
use sql_catalog::descriptor::roles::{
    DatabaseRights, DefaultRights, Membership, Role, RoleOptions, Roles, StoredSetting,
};
use sql_values::error::SqlResult;

use super::logins::{StoredLogins, decode_logins, encode_logins};
use super::pages::{Paged, StoredPages, last_page};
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
    /// Since version 12: other databases. The three fields above cover only the first.
    #[prost(message, repeated, tag = "6")]
    elsewhere: Vec<StoredDatabaseRights>,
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

/// The privileges of one database.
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

/// Appends the pages that [`encode_roles`] leaves out.
pub(super) fn write_role_pages(roles: &Roles, out: &mut Vec<u8>) {
    ROLES.write(&roles.roles, out);
    MEMBERS.write(&roles.members, out);
    LOGINS.write(&roles.logins.roles.0, out);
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
    })
}

pub(super) fn encode_roles(roles: &Roles) -> StoredRoles {
    let schema = |(name, rights): &(String, Rights)| OwnedSchema {
        name: name.clone(),
        rights: Some(encode_rights(rights)),
    };
    let language = |(name, rights): (&String, &Rights)| schema(&(name.clone(), rights.clone()));
    let default = |known: &DefaultRights| Default {
        role: known.role,
        schema: known.schema.clone(),
        kind: number_of(&Securable::ALL, &known.kind),
        grants: encode_grants(&known.grants),
    };
    let elsewhere = |(id, there): (&DatabaseId, &DatabaseRights)| StoredDatabaseRights {
        id: id.0,
        schemas: there.schemas.iter().map(schema).collect(),
        database: Some(encode_rights(&there.database)),
        defaults: there.defaults.iter().map(default).collect(),
        languages: there.languages.iter().map(language).collect(),
    };
    let roles = match roles.here {
        DatabaseId::FIRST => Cow::Borrowed(roles),
        _ => Cow::Owned(roles.seen_from(&Database::new(DatabaseId::FIRST, FIRST_NAME))),
    };
    StoredRoles {
        roles: last_page(&roles.roles).iter().map(encode_role).collect(),
        members: last_page(&roles.members).iter().map(encode_member).collect(),
        schemas: roles.schemas.iter().map(schema).collect(),
        database: Some(encode_rights(&roles.database)),
        defaults: roles.defaults.iter().map(default).collect(),
        elsewhere: roles.elsewhere.iter().map(elsewhere).collect(),
        settings: roles.settings.iter().cloned().map(encode_setting).collect(),
        logins: encode_logins(&roles.logins),
        languages: roles.languages.iter().map(language).collect(),
    }
}

pub(super) fn decode_roles(people: StoredRoles, pages: &mut StoredPages<'_>) -> SqlResult<Roles> {
    let schema = |part: OwnedSchema| (part.name, decode_rights(part.rights));
    let default = |known: Default| {
        Ok(DefaultRights {
            role: known.role,
            schema: known.schema,
            kind: numbered(&Securable::ALL, known.kind)?,
            grants: decode_grants(known.grants),
        })
    };
    let elsewhere = |there: StoredDatabaseRights| {
        let rights = DatabaseRights {
            schemas: there.schemas.into_iter().map(schema).collect(),
            database: decode_rights(there.database),
            languages: there.languages.into_iter().map(schema).collect(),
            defaults: there.defaults.into_iter().map(default).collect::<SqlResult<_>>()?,
        };
        Ok((DatabaseId(there.id), rights))
    };
    let mut roles = Roles {
        here: DatabaseId::FIRST,
        settings: people.settings.into_iter().map(decode_setting).collect(),
        logins: people.logins.map(decode_logins).unwrap_or_default(),
        elsewhere: people.elsewhere.into_iter().map(elsewhere).collect::<SqlResult<_>>()?,
        roles: people.roles.into_iter().map(decode_role).collect(),
        members: people.members.into_iter().map(decode_member).collect(),
        schemas: people.schemas.into_iter().map(schema).collect(),
        database: decode_rights(people.database),
        languages: people.languages.into_iter().map(schema).collect(),
        defaults: people.defaults.into_iter().map(default).collect::<SqlResult<_>>()?,
    };
    read_role_pages(&mut roles, pages)?;
    Ok(roles)
}
