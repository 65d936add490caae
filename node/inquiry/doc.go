// Package inquiry asks all members of a cluster at once, and says whose answers are missing.
package inquiry
