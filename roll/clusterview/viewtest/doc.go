// Package viewtest builds the views from which tests of checks, plans and rolls start.
package viewtest
