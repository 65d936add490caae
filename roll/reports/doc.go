// Package reports says what a roll has done to the nodes and to their clients. It counts the requests during a run,
// adds the figures of earlier runs, and notes what those figures cannot show.
//
// The journal stores reports as JSON, so a released field never changes.
package reports
