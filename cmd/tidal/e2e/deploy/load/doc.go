// Command load writes rows until it reads a line, each over a new connection and without a retry.
// Then it reads back every row that this run or an earlier one had acknowledged.
// With -failover it writes with the Go client instead, as an application would.
package main
