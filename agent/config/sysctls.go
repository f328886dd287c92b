package config

import (
	"fmt"
	"strings"

	"k8s.io/component-helpers/node/util/sysctl"
)

// Sysctls splits the value of allowedUnsafeSysctls into its names and patterns.
func Sysctls(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
}

func checkSysctls(list string) error {
	if list == "*" {
		return nil
	}
	for _, pattern := range Sysctls(list) {
		namespace, _, _ := sysctl.GetNamespace(pattern)
		wildcardBeforeEnd := strings.Contains(strings.TrimSuffix(pattern, "*"), "*")
		if namespace == sysctl.UnknownNamespace || wildcardBeforeEnd {
			return fmt.Errorf("%q is not a namespaced sysctl or a prefix of some: write names such as net.core.somaxconn or kernel.msg*", pattern)
		}
	}
	return nil
}
