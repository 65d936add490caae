// Package libraries takes python-etcd3, etcd3gw and npm's etcd3 through changes and crashes, each with one endpoint and
// no retries. It prints what they see through tidal proxy, at a node of tidal, and at a member of etcd.
package libraries
