// Package admin carries out an operator's requests about tables, members, rolls, certificates and
// the feature level.
package admin
