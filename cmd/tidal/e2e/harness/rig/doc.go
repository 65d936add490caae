// Package rig is the part of the harness that only tests use. It fails a test where package harness returns an error.
//
// It has a cluster with a delaying, cuttable TCP proxy in front of each node, a fleet of writers that behave like clients
// behind a load balancer, and a checker that reads every row back. The fleet, the proxy and the checker have their own
// tests, against faulty servers. A helper that one subject needs stays in the folder of that subject.
package rig
