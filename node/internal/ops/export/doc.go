// Package export reads a table at one moment, for a backup.
//
// A node exports its own replica if that is current. Otherwise it relays: it pulls the rows in parts from a cursor on
// another node, which releases the cursor after the last part or when it is no longer used.
package export
