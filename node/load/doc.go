// Package load writes many rows into a table, or deletes them, in batches that fit the table and the links between its nodes.
// Its folder rowfile reads the formats of their files, and etcdmove moves the keys of an etcd.
package load
