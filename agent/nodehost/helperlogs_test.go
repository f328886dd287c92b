package nodehost

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
)

func TestALogIsTrimmedWhileItsWriterKeepsItOpen(t *testing.T) {
	path := filepath.Join(t.TempDir(), "keeper.log")
	writer := must.Get(os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600))(t)
	defer writer.Close()
	writeAndTrim := func(text string) string {
		must.Get(writer.WriteString(text))(t)
		must.Succeed(t, trimLog(path))
		return string(must.Get(os.ReadFile(path))(t))
	}
	const line = "an old line\n"
	full := strings.Repeat(line, helperLogLimit/len(line))
	if writeAndTrim(full) != full {
		t.Error("a log within the limit was changed")
	}
	trimmed := writeAndTrim("the last line\n")
	if len(trimmed) > helperLogTail || !strings.HasPrefix(trimmed, line) || !strings.HasSuffix(trimmed, "the last line\n") {
		t.Errorf("%d bytes remain, want the last whole lines within %d", len(trimmed), helperLogTail)
	}
	if writeAndTrim("more\n") != trimmed+"more\n" {
		t.Error("the writer's next line does not follow the kept ones")
	}
}
