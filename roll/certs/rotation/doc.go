// Package rotation replaces the authority of a running cluster, in phases that refuse no request. The cluster and the
// operator's directory hold all progress, so an interrupted rotation continues.
package rotation
