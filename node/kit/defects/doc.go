// Package defects keeps deliberate defects out of a release.
//
// A control test proves that another test can fail, by switching a defect on. The branch of each such defect asks [On]
// first. Without the build tag faults, its answer is the constant false, so the compiler removes the branch.
package defects
