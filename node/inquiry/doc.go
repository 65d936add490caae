// Package inquiry asks all members of a cluster at once, for example for their events, their clients or a bundle for a bug
// report, and says whose answers are missing.
package inquiry
