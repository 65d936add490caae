// Package trace records where one request spends its time, so that a slow request can be explained.
package trace
