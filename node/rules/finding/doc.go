// Package finding names the kinds of api.Finding. docs/reference/monitoring.md has the condition of
// each. The values are promised, as labels of a metric and in JSON, and the Go names are not.
package finding
