# The second file is saved as on Windows, with a byte order mark and CRLF.
printf '\xef\xbb\xbfV_BOTH=second\r\nexport V_EXPORTED=yes\r\n' >second.env
V_FROM_SHELL=shell up
variables app
