// Package english skips loading kubectl's translations in an English locale. They equal the
// texts in the code, and unpacking them would take half of the start-up time of "troupe".
//
// Import it for its side effect. It must be initialized before kubectl's command packages,
// which translate during initialization; Go initializes packages in import path order.
package english

import (
	"cmp"
	"os"
	"strings"

	"k8s.io/kubectl/pkg/util/i18n"
)

// The call fails only if an earlier translation has already loaded the texts.
var _ = i18n.SetLoadTranslationsFunc(func() error {
	language := cmp.Or(os.Getenv("LC_ALL"), os.Getenv("LC_MESSAGES"), os.Getenv("LANG"))
	if name, _, _ := strings.Cut(language, "."); name == "" || name == "C" || name == "POSIX" || strings.HasPrefix(name, "en_") {
		return nil
	}
	return i18n.LoadTranslations("kubectl", nil)
})
