// Package preflight asks the machines of the nodes over ssh whether a roll would work there. A plan runs these checks once,
// before anything stops. The checks that are repeated before each stop are in package roll.
package preflight
