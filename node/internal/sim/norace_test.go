//go:build !race

package sim_test

// shortList is the number of seeds that run by default, and shortReshaping the number with moving
// replicas.
const (
	shortList      = "60"
	shortReshaping = "16"
	shortHistory   = "24"
	shortElastic   = "6"
)
