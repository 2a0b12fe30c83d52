import { connect } from 'sinew';
import { attend } from 'sinew/attention';
import { talk } from './talk.js';

const client = connect({ servers: new URLSearchParams(location.search).get('node') ?? undefined });
void client
  .subscribe('images')
  .next()
  .then(({ value }) => value && new Blob([value.payload]));
void client.publish('visits', 1, { headers: new Headers({ tenant: 'a' }) });
attend(document.body, client.subscribe('tiles.>'));
document.body.textContent = await talk(client, 'page').catch(String);
