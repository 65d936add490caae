// Package router delivers each row request to the owner of its table. It executes the request
// locally or forwards it, and waits while the ownership moves.
//
// It reaches tables and the network only through the three interfaces in router.go. DESIGN.md has
// its rules and their reasons.
package router
