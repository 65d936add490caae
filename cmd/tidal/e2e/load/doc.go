// Package load tests real nodes under costly requests, overload, slow clients and many tables.
package load
