package notify

import "time"

// UntilTick returns the time until the clock shows the next multiple of an interval, which is at most that interval.
//
// Waking the process costs an idle node more than its periodic work does, and loops that wait for these moments share
// their wake-ups. Raft's ticks must not use them: the election timeouts of different nodes would coincide.
func UntilTick(interval time.Duration) time.Duration {
	return interval - time.Duration(time.Now().UnixNano())%interval
}

// Tick returns a channel that receives once, after UntilTick.
func Tick(interval time.Duration) <-chan time.Time { return time.After(UntilTick(interval)) }
