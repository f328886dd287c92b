package quantity

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
)

// Fields checks, at any depth of JSON text, the values of the fields whose names match. Unlike [JSON], it suits
// text for a decoder that ignores the case of names.
func Fields(names *regexp.Regexp, text string) error {
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	previous := ""
	for {
		token, err := d.Token()
		if err != nil {
			return nil // the end, or an error that the decoder reports
		}
		current := strings.TrimSpace(fmt.Sprint(token))
		if names.MatchString(previous) && unsafeNumber.MatchString(current) {
			return fmt.Errorf("%.40s: %.40s: %w", previous, current, ErrEndless)
		}
		previous = current
	}
}
