// Package process tests the guarantees of real tidal processes: graceful restarts under load, crashes,
// first starts. Nothing imports it. Tests that need root or a missing program are skipped with the reason.
// Tests that take minutes run on demand, through Makefile targets.
//
// Package harness starts the processes. The files harness_*_test.go add what only these tests need: a cluster with a
// delaying, cuttable TCP proxy in front of each node, a fleet of writers that behave like clients behind a load
// balancer, and a checker that reads every row back. The fleet, the proxy and the checker have their own tests,
// against faulty servers.
//
// Tests that measure rates or latencies run alone; the others run in parallel afterwards.
//
// Its tests use the public packages and observe everything else through the binary.
package process
