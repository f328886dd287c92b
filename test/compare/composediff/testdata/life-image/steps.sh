migrations() {
	report "migrate ran: $(grep . log/migrate || echo no)"
	: >log/migrate
}

step 'first up' up
changes idle process image
migrations
step 'unchanged up' up
migrations
step load load_image updated 2
changes idle process image
step crash crash app
changes app image
step restart compose restart worker
changes worker image
migrations
step 'up after load' up
changes idle process image
changes app image
migrations
