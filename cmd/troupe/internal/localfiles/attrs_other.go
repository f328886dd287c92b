//go:build !linux

package localfiles

import "errors"

// readAttrs returns nothing: extended attributes are imported and exported only on Linux.
func readAttrs(string) (map[string]string, error) { return nil, nil }

func writeAttrs(_ string, attrs map[string]string) error {
	if len(attrs) > 0 {
		return errors.ErrUnsupported
	}
	return nil
}
