// Package patroni runs two members of Patroni, with PostgreSQL, on tidal's JSON gateway. It needs Debian's packages
// patroni, python3-etcd, python3-idna and postgresql.
package patroni
