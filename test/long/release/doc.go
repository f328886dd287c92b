// Package release tests the licences, the SBOMs and the reproducibility of the files in dist.
// "make dist-check" runs it. The tests need no root, and cover the platforms and formats that dist has.
package release
