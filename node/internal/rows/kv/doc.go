// Package kv is the only entry for row requests. It authorizes and validates a request, gives a write its id, routes
// it, and reports its outcome. A front end, such as HTTP or etcd's API, keeps only its syntax.
//
// operations.go describes each operation once. CONTRIBUTING.md has the steps to add one.
package kv
