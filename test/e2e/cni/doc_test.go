// Package cni_test tests CNI plugins that replace or extend the built-in pod network.
package cni_test
