// Package balance decides which nodes hold replicas and metadata votes as nodes join, leave
// and die. Its functions are pure: they take the metadata and a few measurements, and return
// a command for the meta group.
//
// No plan is stored. The metadata holds the replicas that come and leave, and every decision
// counts those moves as finished, so a new leader continues where the last one stopped.
//
// The balancer always comes to rest. A necessary move lowers the number of misplaced or
// missing replicas. A move for space relieves a crowded disk, and no optional move crowds one.
// A move for zones lowers the number of pairs of replicas that share a zone.
// A move for load raises neither, and lowers by a margin the sum, over all nodes, of the squared
// replica count and the squared bytes.
//
// It has no clock, no disk and no network.
package balance
