// Package api defines the types shared by tidal's packages and its clients: ids, leases, tables,
// requests, responses and errors.
//
// It has no behaviour beyond parsing and printing them.
//
// Applications use the types that package client takes and returns. The deprecated names are internal to tidal.
package api
