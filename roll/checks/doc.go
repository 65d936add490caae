// Package checks decides whether nodes may stop. Each check is a pure function from a view of the cluster and a Question
// to a named result, and BeforeStop runs them all.
//
// A new check gets its name in names.go. It belongs in store.go if it concerns tidal's own nodes, in recipe.go if it
// concerns other systems, and in checks.go if it concerns both. The lists at the top of store.go and recipe.go say which
// checks run.
package checks
