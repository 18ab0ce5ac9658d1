/* The dashboard, and the beginning of each page of the manual. */

const unsigned char dashboard_html[] = {
#embed "dashboard.html"
};
const unsigned long dashboard_html_len = sizeof(dashboard_html);

const unsigned char manual_html[] = {
#embed "manual.html"
};
const unsigned long manual_html_len = sizeof(manual_html);
