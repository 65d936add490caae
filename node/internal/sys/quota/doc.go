// Package quota has the rules that a node's budgets have in common: who holds a part, how large a share may be, how a
// budget follows the memory limit, and the count of delays and refusals. node/LOAD.md lists the budgets.
package quota
