package logpattern

import (
	"slices"
	"strings"
	"testing"
)

// Each line starts with a mark: "!" for the summary, "+" for another line that remains, and "-" for a folded line.
var markedTraces = map[string]string{
	"Python": `
-Traceback (most recent call last):
-  File "/app/pool.py", line 1, in connect
-    conn = _connect(dsn)
-           ^^^^^^^^^^^^^
+psycopg2.OperationalError: Connection refused
+    Is the server running on that host and accepting TCP/IP connections?
-The above exception was the direct cause of the following exception:
-Traceback (most recent call last):
-  File "/app/main.py", line 3, in <module>
!sqlalchemy.exc.OperationalError: (psycopg2.OperationalError) Connection refused
+    Is the server running on that host and accepting TCP/IP connections?
+(Background on this error at: https://sqlalche.me/e/20/e3q8)`,
	"Java": `
+Exception in thread "main" java.lang.IllegalStateException: no pool
-    at shop.Main.main(Main.java:1)
+Caused by: org.postgresql.util.PSQLException: Connection to db:5432 refused.
-    at org.postgresql.Driver.connect(Driver.java:2)
!Caused by: java.net.ConnectException: Connection refused
-    ... 9 more`,
	"Go": `
!panic: assignment to entry in nil map
-goroutine 1 [running]:
-main.main()
-    /app/main.go:5 +0x1`,
	"Node.js": `
-/app/main.js:1
-  throw err;
-  ^
!Error: Invalid settings:
+  DB_HOST is required
-    at load (/app/main.js:1:3) {
-  code: 'INVALID'
-}
-Node.js v20.1.0`,
	"Ruby": `
!app.rb:1:in 'fetch': key not found: "DB" (KeyError)
-    from app.rb:1:in '<main>'`,
	"PHP": `
!Fatal error: Uncaught PDOException: could not find driver in /a.php:3
-Stack trace:
-#0 /a.php(3): PDO->__construct()
-#1 {main}
-  thrown in /a.php on line 3`,
}

func TestFoldingKeepsTheMessageOfEveryException(t *testing.T) {
	for language, trace := range markedTraces {
		t.Run(language, func(t *testing.T) {
			var log, summary string
			var want []int32
			for i, line := range strings.Split(strings.TrimSpace(trace), "\n") {
				log += line[1:] + "\n"
				switch line[0] {
				case '!':
					summary = line[1:]
				case '-':
					want = append(want, int32(i))
				}
			}
			patterns := telling("app", "", logged("app", 0, log))
			expectFirst(t, patterns, summary)
			if got := StackFrames(patterns); !slices.Equal(got, want) {
				t.Errorf("got the folded lines %v, want %v", got, want)
			}
		})
	}
}
