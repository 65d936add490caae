// Package plural writes a count together with its English noun.
package plural
