// Package patroni tests tidal on a real Patroni: healthy and damaged clusters under a roll and in top.
package patroni
