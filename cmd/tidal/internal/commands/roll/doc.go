// Package roll implements `tidal roll`. It reads the flags, prints plans, progress and reports, and handles the signals of
// a running roll, also for `tidal top` and `tidal certs`. Package tidal/roll/operate does the work.
package roll
