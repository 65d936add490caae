// Command runner runs tidal's tests for the Makefile, at the top of the checkout.
//
//	runner fast|smoke ARGS…                  `go test ARGS…` at that tier, with a line for each package and a list of the skips
//	runner race                              the same for every package with goroutines, under the race detector
//	runner verify [-part NAME] [-run REGEXP] the release check
//	runner soak [-part NAME] [-run REGEXP]   the same at full size
//
// The last two append each test's result to .verify/TIER/PART.jsonl, with a digest of the code that the result depends on,
// and run only the tests that have not passed on the present code. A skip is not a pass. A failure counts until that code
// changes, even if a repeat passes.
package main
