-- Checks whether a client may use this server and the schema pawl. The query works on a standby and
-- without the schema, and runs no code that a user has defined.
SET LOCAL search_path = pg_catalog, pg_temp;
WITH namespace AS (
    SELECT oid, nspowner, nspacl FROM pg_namespace WHERE nspname = 'pawl'
), members AS ( -- the schema's objects; only pg_depend has an index to find them by schema
    SELECT classid, objid FROM pg_depend
    WHERE refclassid = 'pg_namespace'::regclass AND refobjid = (SELECT oid FROM namespace)
), routines AS (
    SELECT oid, proname, proowner FROM pg_proc
    WHERE oid = ANY (ARRAY(SELECT objid FROM members WHERE classid = 'pg_proc'::regclass))
), relations AS (
    SELECT relname, relowner FROM pg_class
    WHERE oid = ANY (ARRAY(SELECT objid FROM members WHERE classid = 'pg_class'::regclass))
), owners (owner) AS (
    SELECT nspowner FROM namespace
    UNION SELECT proowner FROM routines
    UNION SELECT relowner FROM relations
    UNION SELECT typowner FROM pg_type
    WHERE oid = ANY (ARRAY(SELECT objid FROM members WHERE classid = 'pg_type'::regclass))
), shared_role AS ( -- the role through which this user may create the schema or its objects
    SELECT r.oid, rolname FROM pg_roles r, (
        SELECT 1, nspowner, nspacl FROM namespace
        UNION ALL SELECT 2, datdba, datacl FROM pg_database WHERE datname = current_database()
    ) parent (rank, owner, acl)
    WHERE (r.oid = owner OR r.oid IN (SELECT grantee FROM aclexplode(acl)
                                      WHERE privilege_type = 'CREATE'))
      AND rolname !~ '^pg_' AND pg_has_role(r.oid, 'USAGE')
    ORDER BY rank, r.oid = owner DESC, rolname = current_user DESC, rolname LIMIT 1
)
SELECT
    pg_is_in_recovery() OR current_setting('transaction_read_only')::boolean AS is_read_only,
    current_setting('server_version_num') AS version,
    pg_backend_pid() AS pid,
    (date_part('epoch', clock_timestamp()) * 1e6)::bigint AS now_us,
    EXISTS (SELECT FROM relations WHERE relname = 'entry') AS has_table,

    coalesce(
        -- The schema's owner can replace the routines, and a client runs them with its own rights.
        -- Refuse an administrator unless the owner already has the same rights, because the owner
        -- could otherwise gain them.
        (SELECT format('the schema pawl belongs to the user %s, whose code must not run with an '
                       'administrator''s rights; connect as that user, or as an ordinary one',
                       owner::regrole)
         FROM owners, pg_roles admin
         WHERE (rolsuper OR rolcreaterole OR rolname ~ '^pg_.*_server_(files|program)$')
           AND pg_has_role(session_user, admin.oid, 'MEMBER')
           AND NOT pg_has_role(owner, admin.oid, 'MEMBER')
         LIMIT 1),
        (SELECT 'permission denied; run: ' || coalesce(
             -- Another login of the shared role owns the routines. REASSIGN OWNED is exact only if
             -- that login owns nothing else.
             (SELECT format('REASSIGN OWNED BY %I TO %I', login.rolname, shared.rolname)
              FROM shared_role shared, pg_roles login
              WHERE login.oid = r.proowner AND NOT (rolsuper OR rolcreaterole)
                AND login.oid <> shared.oid AND pg_has_role(login.oid, shared.oid, 'USAGE')
                AND NOT EXISTS (
                    SELECT FROM pg_shdepend
                    WHERE refobjid = login.oid AND deptype = 'o' AND objid <> n.oid
                      AND dbid IN (0, (SELECT oid FROM pg_database
                                       WHERE datname = current_database()))
                      AND (classid, objid) NOT IN (TABLE members))),
             format('GRANT USAGE ON SCHEMA pawl TO %1$I; '
                    'GRANT EXECUTE ON ALL ROUTINES IN SCHEMA pawl TO %1$I',
                    coalesce((SELECT rolname FROM shared_role), current_user)))
         FROM namespace n, routines r
         WHERE proname IN ('run_v1', 'run_batch', 'flush')
           AND NOT (has_schema_privilege(n.oid, 'USAGE')
                    AND has_function_privilege(r.oid, 'EXECUTE'))
         LIMIT 1)) AS refusal
