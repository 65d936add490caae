// Package history defines the requests and answers of history tables: transactions, past reads, compaction, events
// and leases, with their limits and their encoding. Their meaning is that of etcd's v3 API.
//
// A request travels encoded in api.Request.Value, and its Answer in api.Response.Value.
package history
