// Package keyusage reports what fills a table and which of its keys are hot, by walking one replica. The write path pays
// nothing for it.
package keyusage
