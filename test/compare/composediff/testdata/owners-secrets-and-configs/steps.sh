export TOKEN='from a variable'
up
inside app 'for file in /run/secrets/* /motto /etc/motto.txt; do echo "$file: $(cat $file)"; done'
