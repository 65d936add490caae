// Package systemtest records the answers of real servers, and replays them in the tests of the profiles.
package systemtest
