// Package recent keeps figures of the last seconds, without a goroutine that ages them.
package recent
