// Package traffic counts a node's row requests by client and table, and logs the slow ones. Its memory is bounded, whatever
// the number of clients and tables.
package traffic
