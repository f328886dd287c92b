// Package proxydiff sends the same HTTP exchanges through Troupe's ingress proxy and through nginx,
// and compares what the backend and the client receive. A difference fails the test unless the
// case explains it and states Troupe's exact result.
//
//	sudo make integration PKG=test/compare/proxydiff
package proxydiff
